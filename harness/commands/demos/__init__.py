"""The demos of the course, which `harness demo` runs. See docs/course/demos.md.

A demo makes some runs, shows measurements, and checks its claims about them. Read `base.py` first for that
interface, and then `quorum.py` as an example. `catalog.py` lists the demos by name.
"""
