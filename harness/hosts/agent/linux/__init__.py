"""Linux interfaces that the faults share: /proc, iptables, ICMP, adjtimex, memory limits."""
