"""Checks a server against itself: whatever its commands mean, its replicas must agree afterwards, and a
restart must change nothing.

Read `check.py` first. `records.py` has the operations of such a history, `trees.py` compares two dumps,
`comparison.py` decides which differences count, and `beside.py` hides all that from the checkers of a model.
`options.py` counts the documented options that the server has accepted.
"""
