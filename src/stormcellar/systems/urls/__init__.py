"""Descriptions of clusters that somebody else runs, which `harness drill --url` makes from a URL.

Read `database.py` first. It has all that the protocols share, and each of the other files only connects to
one kind of server. `url.py` takes a URL apart, and keeps its secrets out of the plan. `hazards/` finds
out what a run would do to the user's data.
"""
