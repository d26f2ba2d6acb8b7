"""Transactions over linearizable keys. See docs/design/transactions.md.

Read `manager.py` first, which coordinates one.
"""
