"""Removes a project's guards against races one at a time, and counts how often Stormcellar notices.

`--help` explains its use. Read `trial.py` first, which has the steps. `listing.py` finds the guards
with the help of the three `for_*.py`, `selection.py` chooses their tests, and `project.py` runs those.
`runners.py` has what differs between pytest and Django's test command, and `checks.py` reads their output.
"""
