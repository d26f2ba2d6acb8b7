"""Judges whether overlapping requests had an outcome that they can also have one at a time."""
