"""The statements of a Python application, seen inside its own process instead of on a connection.

imports   adapts a library when the application imports it
hook      lets a listener see and hold each statement that Django or SQLAlchemy hands to its driver
sqlite    reports each statement of the module `sqlite3` to the node of a `SQLite()`
"""
