"""Transactions over linearizable keys. See docs/design/caspaxos.md#transactions.

Read `manager.py` first, which coordinates one.
"""
