"""The nodes of the bundled store, with their disks and clients, in the simulated world.

Read `cluster.py` first. `host.py` then shows how the effects of a node are carried out in virtual time.
"""
