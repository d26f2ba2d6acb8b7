"""The sources of new cases. Read `strategy.py` first.

strategy   their interface
catalog    the list of all strategies, and which of them a search uses
rounds/    short runs of modelled workloads under generated faults
commands/  any commands of the server, judged by comparing dumps
sweep/     a failure at each file call of one node
"""
