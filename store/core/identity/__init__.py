"""Keeps out the nodes whose data directories do not belong to the cluster as it is now.

Read `gate.py` first. `cluster_id.py` recognizes a directory of another cluster, and `history.py` with
`vouching.py` an older copy of one of its own. `relocation.py` tells a copy at another address from a node
that has moved, `rivals.py` notices two clusters at the same addresses, and `restoring.py` makes copies a
cluster of their own. See docs/design/ownership.md.
"""
