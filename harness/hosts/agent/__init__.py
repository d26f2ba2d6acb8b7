"""The fault agent: the program that injects faults on a host, records them, and undoes them.

Read `server.py` first, and then `undo_log.py`.

It runs as root on the host's Python (3.8 or newer) and is sent there as one zip file, so these modules import
only the standard library and each other. A fault's module enters its functions in the tables of `context.py`:
requests by name, and undo functions by the kind of undo-log entry.
"""
