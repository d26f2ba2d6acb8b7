"""The search of real servers, whose runs take real time and may not repeat. Read `search.py` first.

A strategy proposes a case, an executor plays it, and the strategy learns from the result. The failures of all
results that have one cause are a finding.

search       the phase that connects these folders, in the loop that all searches share
model/       the values that pass between them
strategies/  what to try next: rounds, commands and the sweep
scheduling/  what can run on this machine, and whose turn it is
executors/   playing and shrinking a case, on a cluster or on a single node
sorting/     the experiments that tell which failed namespaces have the same bug
findings/    the journal of all results, and the findings that derive from it
reproducer/  the folder of each finding, with its bug report and its regression test
report/      the terminal, the page and the files for CI
"""
