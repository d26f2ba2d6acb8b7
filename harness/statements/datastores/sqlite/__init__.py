"""SQLite, which runs inside the application. `harness/statements/drivers/sqlite.py` reports its statements.

Read `store.py` first for the meaning of its statements. `wire.py` reads them, and `state.py` saves and
restores the contents.
"""
