"""The search for a failure in many simulated runs.

search      the search: its limits, when it stops, and its verdict
campaign    the runs of many seeds on an executor, and the folder of their results
single_run  the run of one seed
draw        the plan of a seed
space       what a search may try on a system
services    what it tries on a user's programs
"""
