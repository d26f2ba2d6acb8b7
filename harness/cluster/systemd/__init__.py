"""The cluster `systemd`: servers that somebody else has installed on hosts, and that systemd runs.

cluster.py        reaches the hosts, and puts the parts together
examination.py    what we find out about the hosts without changing them
adopted_hosts.py  starts the fault agents, and replaces one whose host has rebooted
manager.py        the backend of the attached cluster
server.py         reaches the database's server alone, for the fault `program`

The hosts' side is `harness/hosts/agent/faults/units.py`.
"""
