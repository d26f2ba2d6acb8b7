"""The files of a run: its directory, and how they are written and removed safely.

Read `run_dir.py` first. Whatever an earlier release has written there must still be readable.
"""
