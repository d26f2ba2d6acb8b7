"""The strategy that plays modelled workloads under generated faults. Read `strategy.py` first.

strategy    its part in a search
planner     the rounds for each start of the cluster
first_pass  the situations that a search tries before all others
lineup      joins the situations of one start into chains
guide       adds rounds with a failpoint, while their cluster runs
report      its coverage in words
"""
