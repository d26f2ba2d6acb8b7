"""Everything that is particular to one kind of database: its protocol, its statements and its contents.

Read `base.py` first. A `DataStore` understands the protocol and the statements, and a `State` reads,
compares and restores the contents. Each kind has a folder, and `kinds.py` lists them.
"""
