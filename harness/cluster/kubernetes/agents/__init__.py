"""The programs that run in our own pods. They are sent through `kubectl exec`, so they only use each other
and the standard library of Python 3.11.

frames.py     the messages on that stream
relay.py      connects to addresses inside the cluster, and needs no privileges
helper.py     carries out faults on its node, with `processes.py`, `networks.py` and `rules.py`
"""
