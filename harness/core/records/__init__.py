"""The files of a run: its directory, and how they are written and removed safely."""
