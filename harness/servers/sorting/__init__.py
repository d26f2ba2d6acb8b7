"""Decides by experiments which failed namespaces have the same bug behind them. Read `triage.py` first.

triage         the one entrance, which collects the failures of a job
queue          those that wait for a later job
unshrunk       those of the sweep, and of findings whose shrinking is not finished
investigation  gives the experiments their time, and records what they discover
crashes        the crashes that they meet
laboratory     plays them

The rest starts no server, but asks a `Laboratory` to play its scripts.

sorter       traces each failure to a known defect, or else to a new one
removal      the experiments that tell whether a known defect explains a failure
reduction    those that make a failure smaller
blocking     the one that finds the command after which a namespace no longer responds
experiments  what an experiment is, and how many of them share one run
vocabulary   the commands that may replace others
acceptance   the names under which a user may have accepted a defect
"""
