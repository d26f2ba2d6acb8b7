"""The simulated world: virtual time, with a network, clocks and disks, and their faults.

It does no I/O and reads no real clock, so one seed gives one history. The bundled store's nodes and the
programs of `harness/simulator/` both live in it. Read `world.py` first, and then `network.py`.
"""
