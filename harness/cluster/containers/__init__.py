"""The cluster `containers`, whose nodes are containers of Docker or Podman.

Read `cluster.py` first. `isolation.py` makes the private copy of a Compose project, `helper.py` starts the
containers that inject faults from outside, and `recovery.py` undoes those faults. docs/design/harness.md
gives the reasons.
"""
