"""What a run's writes and faults would do to the data of a cluster that somebody else runs.

Read `hazard.py` first. `disruptions.py` says what a plan may do to the servers, and `guard.py` compares the
two before the first write. Each of the other files asks one kind of server, and changes nothing there.
"""
