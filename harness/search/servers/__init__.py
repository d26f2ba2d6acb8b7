"""The search of real servers, whose runs take real time and may not repeat.

It uses the same loop, seeds and shrinker as a search in the simulator. Read `search.py` first.

search    its phases: random runs, and the follow-ups of their failures
site      the cluster that it takes, and the faults that this cluster lacks
run       one run or one shrinking, with its files
isolated  calls a function in a process of its own, with a deadline
room      whether the machine has room for another run
journal   what it has done so far, and its findings
summary   its results in words, for the terminal and the page
page      its HTML page
"""
