"""The cluster `containers`, whose nodes are containers of Docker or Podman.

It is a backend of `../attached/`. Read `cluster.py` first, and then `nodes.py`. `isolation.py` makes the
private copy of a Compose project, `helper.py` starts the containers that inject faults from outside, and
`recovery.py` undoes those faults. docs/design/harness.md gives the reasons.
"""
