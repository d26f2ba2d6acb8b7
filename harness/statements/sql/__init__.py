"""Reads the text of SQL statements, for every kind of database.

Read `accesses.py` first, which finds the tables and rows that a statement uses, in one of the `dialects.py`.
`text.py` handles parameters and values, and `comments.py` finds the application's line in a comment.
"""
