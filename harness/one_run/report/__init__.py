"""The reports of a run, for the terminal, the browser and CI.

They show what the analysis has decided. Read `console.py` first for the terminal, and then `save.py` for the
files. `explanation/` works out what happened in a failure, `html/` makes the page, and `comparison/`
compares two runs.
"""
