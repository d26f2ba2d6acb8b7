"""The executor that plays a case as rounds on one start of a cluster. Read `run.py` first.

run                plays a case
failures           the typed failures of a round
accepted_triggers  plays a failed round again with only the faults of an accepted bug
suspects           repeats what a round could not judge
"""
