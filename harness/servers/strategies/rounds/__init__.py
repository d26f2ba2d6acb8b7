"""The strategy that plays modelled workloads under generated faults. Read `strategy.py` first.

strategy         its part in a search
planner          the rounds for each start of the cluster
grammar          the programs of moves that they may play
fault_conflicts  which of those may share one start
guide            adds rounds with a failpoint, while their cluster runs
report           its coverage in words
"""
