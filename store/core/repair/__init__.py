"""The background work that makes replicas agree again. See docs/design/repair.md.

Read `hints.py` first for writes that a node has missed, and then `antientropy.py` for all other differences.
"""
