"""Checks the isolation of transactions.

Read `check.py` first. `lists.py` judges lists, which reveal the order of their versions, and `registers.py`
judges registers, which do not. See docs/design/checkers.md.
"""
