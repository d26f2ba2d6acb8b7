"""The clusters of real nodes: processes on this machine, containers, and daemons on hosts.

A cluster starts the nodes, connects the clients and carries out the faults, by the protocols of
`harness/core/interfaces/cluster.py`. Read `real_nodes.py` first, which all kinds share, and then
`local/cluster.py`.

local/         child processes on loopback, which need no root
attached/      the one cluster for nodes that somebody else runs, whose backends are the next three
containers/    the containers of Docker or Podman
systemd/       the units that systemd runs on hosts
kubernetes/    the pods of a namespace, reached with kubectl
hosts/         hosts that are reached by SSH; `agent_bundle.py` sends them the fault agent
doctor/        checks whether the machines have all that a run needs
binaries/      reads the functions of a server, in which `server_code.py` delays its threads
c_libraries    compiles the libraries that we preload, also for the simulator
interference, membership, stress, workers   the parts of faults that several clusters share
node_steps, node_changes, own_control       wiping, replacing and upgrading nodes, also in own faults
taken_ports    the refusal of ports at which somebody else listens
at_once        does the same for many nodes at the same time
"""
