"""Turns a recorded run into a verdict, a fault ledger and notes. See docs/design/harness.md.

The checkers judge the history, and this package adds what only the harness knows, such as the faults that
took effect and the errors in the logs. Read `analyze.py` first, and then `summary.py` for its result.
"""
