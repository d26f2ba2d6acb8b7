"""A node's data on disk, in RocksDB.

Read `storage.py` first, and then `disk.py`, which commits many writes at once.
"""
