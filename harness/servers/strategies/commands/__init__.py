"""The strategy that sends any commands, and compares dumps. Read `strategy.py` first.

strategy  its part in a search
planner   the rounds of each start: which event, on how many nodes, and with how many writers
events    the grammar's programs, in the order in which commands meet them
pairs     which settings each event at rest has met
report    its coverage in words
"""
