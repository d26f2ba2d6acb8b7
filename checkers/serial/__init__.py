"""Judges whether overlapping requests had an outcome that they can also have one at a time.

Read `judge.py` first. It is a pure function of the facts of one try (`facts.py`), and either answers or asks
for more serial experiments (`findings.py`). `commits.py` decides who was refused and who has won. See
docs/design/applications.md.
"""
