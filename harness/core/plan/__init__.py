"""The plan of a run: its settings, and how they are read from options and files."""
