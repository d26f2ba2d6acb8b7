"""The lab: hosts on one Linux machine, each a set of namespaces with an sshd, connected by a virtual switch.

Read `lab.py` first.

`lab.py` brings a lab up, finds it and takes it down; `layout.py` defines its names, addresses and paths;
`script.py` has the shell scripts that run inside; `state.py` finds a lab again;
`client.py` connects to its hosts. The machine's own network namespace is never changed.
"""
