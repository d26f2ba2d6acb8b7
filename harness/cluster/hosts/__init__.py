"""The clusters `netns`, `vagrant` and `ssh`: nodes on hosts that are reached only by SSH.

Read `cluster.py` first.

`cluster.py` combines one part for each kind of fault: `processes.py`, `network.py`, `packets.py`,
`clocks.py`, `disks.py`, `files.py` and `stress.py`. `lifecycle.py` sets the cluster up and tears it down, and
`access.py` keeps other hosts away from it. The parts send requests to the fault agent
(`harness/hosts/agent/`) on each host through `agent_client.py`.
"""
