"""Finds a small run that fails for the same reason as a given one. See docs/design/harness.md.

Read `shrinker.py` first. The passes (`script_passes.py`, `time_passes.py`) propose smaller cases, and a
predicate (`predicates.py`) plays them. `pinning.py` turns a random run into a script beforehand, and
`smallest.py` records the result. For real nodes, `without_overlaps.py` first tries to give it turns.
"""
