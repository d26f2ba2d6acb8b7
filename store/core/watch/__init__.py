"""Watches of keys and prefixes. See docs/design/caspaxos.md#watches.

Read `watches.py` first for the coordinator's side, and then `change_logs.py` for the replica's.
"""
