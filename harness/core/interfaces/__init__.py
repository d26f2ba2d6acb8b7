"""What workloads, faults and clusters implement and use.

Read `workload.py` first, and then `fault.py` and `cluster.py`. `workloads/` and `nemesis/` import nothing of
the harness but this package and the generators.
"""
