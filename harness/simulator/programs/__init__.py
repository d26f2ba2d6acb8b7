"""The simulator's side of users' Python programs: it plays their hosts and their kernels.

Read `cluster.py` first. `member.py` gives one process its turn, and `wires.py` carries the connections. The
code within the processes is in `harness/simulator/inside/`.
"""
