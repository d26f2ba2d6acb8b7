"""A long run on a real cluster, which is played in rounds on nodes that keep running.

Each round is an ordinary run with keys of its own, which is judged when it ends and then leaves the memory.
Read `play.py` first. `division.py` decides whether a run has rounds, and `tally.py` adds them up to one
verdict. `whole_history.py` joins their events in one file, `rereading.py` prepares the second reading of a
round, and `reanalysis.py` serves `harness analyze`.
"""
