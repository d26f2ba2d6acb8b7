"""The bundled key-value store, which knows nothing of the harness. See docs/design/store.md.

Its protocols are in `core/`, which does no I/O. Read `core/machine.py` first for the contract of a node, and
then `runtime.py`, which drives a node with real sockets and a real disk.
"""
