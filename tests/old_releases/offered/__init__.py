"""Compares the interface that Stormcellar offers to programs with the list in `offered.txt`.

`names.py` decides which names are offered, and `facts.py` says what a program may rely on for each of them.
"""
