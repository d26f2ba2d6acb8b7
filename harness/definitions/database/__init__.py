"""A database under test: its nodes, its clients and its own faults. See docs/how-to/systems.md.

Read `database.py` first, and then `clients.py`, because a user subclasses their classes. The other modules
load such a description and call its methods. The descriptions that we ship are in `stormcellar.systems`.
"""
