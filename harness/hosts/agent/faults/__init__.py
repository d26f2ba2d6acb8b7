"""The faults that the agent injects on its host, one module for each.

Each change is written to the undo log before it is made. Read `partition.py` first as an example.
"""
