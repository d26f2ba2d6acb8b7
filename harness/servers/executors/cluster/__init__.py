"""The executor that plays a case as rounds on one start of a cluster. Read `run.py` first.

run        plays a case
failures   the typed failures of a round
suspects   repeats what a round could not judge
"""
