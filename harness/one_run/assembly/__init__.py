"""Puts a run together from its plan and from a test's objects: the system, its cluster, the workload and the
faults.

Read `catalog.py` first. It refuses parts that do not fit together before anything starts.
"""
