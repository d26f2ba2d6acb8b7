"""The plan of a run: its settings, and how they are read from options and files.

Read `plan.py` first. A `Plan` has every setting that determines a run, and is stored as `plan.json`.
"""
