"""Turns the options of `harness drill` into an ordinary run. Read `incidents.py` first."""
