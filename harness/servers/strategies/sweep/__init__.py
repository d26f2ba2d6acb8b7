"""The strategy that crashes one node at each of its file calls, fails each call, and does the same to its
recovery. Read `strategy.py` first.

strategy      its part in a search
option        stores and checks `--sweep`
planner       the settings of each pass
guide         chooses the next failpoint, while the node is set up
shared_steps  what it tells the other strategies, and learns from them
report        its coverage in words
"""
