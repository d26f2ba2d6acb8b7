"""The random runs of a search.

Each seed chooses the settings of one run. Read `search.py` first, and then `draw.py`.

search      their phases, and their verdict
campaign    the runs of many seeds, and the folder of their results
single_run  the run of one seed
draw        the plan of a seed
space       what a search may try on a system
swarm       the few faults of each run of a database
rules       which settings it must not combine
settings    the settings of a system that decide which faults it survives
services    what it tries on a user's programs
maelstrom   what it tries on Maelstrom's programs
server_space  what it tries on real servers
step_tries  the settings of the aimed tries at a database
remote/     the same runs on the workers of Dask
"""
