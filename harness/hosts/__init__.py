"""The means to reach a machine and to inject faults there.

`ssh/` runs commands on a host, `agent/` is the program that injects and undoes faults on it, and `netns/`
makes hosts out of network namespaces. `harness/cluster/hosts/` builds a cluster from these parts. Read
`ssh/connection.py` first, and then `agent/server.py`.
"""
