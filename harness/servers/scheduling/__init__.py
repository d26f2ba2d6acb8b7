"""Decides what a search can run on this machine, and when. Read `scheduler.py` first.

scheduler     divides the time between the strategies
admission     whether the machine can take another run
capabilities  which cluster and which faults work here
deployments   divides the time between a system and its other deployments
"""
