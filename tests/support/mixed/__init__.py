"""Random runs of the store in which all of its features can meet.

Each seed switches on a random subset of all requests, background work, faults and operators' commands
(`swarm.py`), because the worst bugs lie between two features, and because one feature can also hide the bugs
of another (Groce et al., "Swarm Testing", ISSTA 2012). `run.py` plays them on a few shared keys, with timers
so short that a deleted key is forgotten many times in a run.

The clients only judge responses: `serial.py` those for linearizable keys, including the Redis port's,
`convergent.py` those of the weaker levels, and `followers.py` watches and streams. `coverage.py` counts the
marks that the runs reach. `python -m tests.campaign mixed` plays many seeds.
"""
