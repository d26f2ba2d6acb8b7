"""The clusters `netns`, `vagrant` and `ssh`: nodes on hosts that are reached only by SSH.

Read `cluster.py` first.

`HostCluster` has one part for each kind of fault: `processes.py`, `network.py`, `packets.py`, `requests.py`,
`clocks.py`, `disk_faults.py`, `stalls.py`, `files.py` and `stress.py`. `disks.py` knows the state of the
nodes' disks, `lifecycle.py` sets the cluster up and tears it down, `access.py` keeps other hosts away from
it, and `ports.py` keeps it away from other servers. A part gets the parts that it needs as arguments, and
uses only their public members. All of them have `hosted_nodes.py`, through which they send requests to the
fault agent (`harness/hosts/agent/`) on each host.
"""
