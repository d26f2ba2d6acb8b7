"""The sources of new cases. Read `strategy.py` first.

strategy         their interface
catalog          the list of all strategies, and which of them a search uses
grammar          the programs of moves that they may play
fault_conflicts  which of those may share one start
rounds/          short runs of modelled workloads under generated faults
commands/        any commands of the server, judged by comparing dumps
sweep/           a failure at each file call of one node
"""
