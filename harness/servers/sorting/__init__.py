"""Decides by experiments which failed namespaces have the same bug behind them. Read `sorter.py` first.

It starts no server, but asks a `Laboratory` to play its scripts.

sorter       traces each failure to a known defect, or else to a new one
removal      the experiments that tell whether a known defect explains a failure
reduction    those that make a failure smaller
blocking     the one that finds the command after which a namespace no longer responds
experiments  what an experiment is, and how many of them share one run
vocabulary   the commands that may replace others
acceptance   the names under which a user may have accepted a defect
"""
