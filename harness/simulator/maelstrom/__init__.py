"""Nodes that speak Maelstrom's protocol: JSON messages over standard input and output. See
docs/how-to/maelstrom.md.

Read `cluster.py` first.

cluster       the nodes, their network and the services
process       one node as a child process
real_time     the simulator's network in real time
services      lin-kv, seq-kv, lww-kv and lin-tso
requests      requests of clients, and their answers
operations    the message for each operation of a workload
messages      messages and error codes
topology      the neighbours that nodes of a broadcast get
traces        the traces of these programs
"""
