"""The executor that checks failpoints on a single node. Read `session.py` first.

session          sets the node up for a case, and collects the results
checks           plays one check, as a few lives of the node
life             the phases from one start of the node to its end
client           the one client, which also records the history
history          the events of that history
judge            applies the usual checkers
files            writes the run directory of a failed check
analysis         judges such a directory again
simplifications  the ways in which its case can become smaller
format_9         reads the directories of release 0.6.0
"""
