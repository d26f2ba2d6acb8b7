"""A help desk with ordinary tests, and with a race that `pytest --races` finds."""
