"""Compares how two checkouts spend the time of a search of real servers. Read `__main__.py` first.

fixed_work  the CPU time of the same cases
reach       the number of cases before that of each known bug is planned
bugs        the CPU time until a search reports each known bug
checkout    runs commands with the Python of either checkout

The other checkout may be as old as release 0.7.0. It runs our `fixed_work` and `reach` with its own
Stormcellar, so these two may only use what all releases since then have.
"""
