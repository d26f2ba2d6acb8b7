"""Linux interfaces that the faults share: /proc, iptables, ICMP, adjtimex, memory limits.

Each module stands alone. Read `proc.py` first if you want to know how the processes of a node are found.
"""
