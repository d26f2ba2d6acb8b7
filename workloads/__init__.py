"""The workloads: each has the operations that clients perform, and the checkers that judge them.

They call operations by name, so they work with any database that has them. Read `register.py` first as an
example. `by_name.py` lists them, and `harness/core/interfaces/workload.py` has their interface.
"""
