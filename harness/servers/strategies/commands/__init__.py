"""The strategy that sends any commands, and compares dumps. Read `strategy.py` first.

strategy  its part in a search
planner   the rounds of each start: which event, on how many nodes, and with how many writers
report    its coverage in words
"""
