"""The cluster for nodes that somebody else runs, such as Docker or systemd.

manager.py     what a backend reports and does; it judges nothing
nodes.py       judges the exits, and carries out the faults of processes
cluster.py     the beginning and the end of a run, and the clients
namespaces.py  how a backend lets us into the nodes' networks, for the faults in `network.py` and `rules.py`
server.py      faults of the database's server alone
detours.py     notices clients that get around a cut
prefixed.py    keys of the run's own
"""
