"""SQLite, which runs inside the application. `statements/drivers/sqlite.py` reports its statements."""
