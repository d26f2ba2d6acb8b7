"""SQLite, which runs inside the application. `drivers/sqlite.py` reports its statements."""
