"""PostgreSQL as a data store.

Read `store.py` first for the meaning of its statements. `wire.py` reads them, and `state.py` saves and
restores the contents.
"""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
