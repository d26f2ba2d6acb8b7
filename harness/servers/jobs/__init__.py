"""The work of one job of a search. Read `dispatch.py` first.

dispatch   has a case played by its executor, and its failures sorted
shrinking  makes a failed case smaller
"""
