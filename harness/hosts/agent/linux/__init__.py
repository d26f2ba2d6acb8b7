"""Linux interfaces that the faults share: /proc, iptables, NFLOG, ICMP, sockets, adjtimex, memory limits.

Read `proc.py` first if you want to know how the processes of a node are found.
"""
