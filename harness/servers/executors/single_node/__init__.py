"""The executor that has a single node, on which it checks failpoints and plays resting scripts.

Both are programs on `driver.py`. For the failpoints, read `session.py` first.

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
network          keeps the node from the machine's network

For the resting scripts, read `resting_case.py` first.

resting_case     plays a case, and has its failures sorted
resting          the prepared nodes, and the verdict on each run
resting_run      the events and the files of one run
tour             several events for one filling
resting_clients  its commands and dumps
hangs            finds the script after which the whole node stops responding
"""
