"""The cluster `local`, whose nodes are child processes on loopback.

Read `cluster.py` first. `relay.py` stands in front of the nodes so that partitions need no root, `tap.py`
reads and holds the steps that pass it, and `kept.py` keeps the processes for the next try.
"""
