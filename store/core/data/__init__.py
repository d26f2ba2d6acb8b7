"""Quorum reads and writes, and the data types whose replicas converge. See docs/design/repair.md.

Read `quorum.py` first, and then `record.py`, which merges what two replicas hold.
"""
