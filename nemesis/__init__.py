"""The faults and their schedules. The nemesis is the part of a test that injects them, as in Jepsen.

A fault decides what happens to which nodes, and the cluster carries that out. Read `base.py` first, and then
`partition.py` as an example. `compose.py` lists the faults, and combines those of a run.
"""
