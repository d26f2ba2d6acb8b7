"""A node's port for Redis' clients, which serves the linearizable data in RESP2 and RESP3.

Read `draft.py` first: commands change a private draft of their keys, which then becomes one transaction of
the store. `data_commands.py` lists those commands, `scripts/` runs them from Lua, `connection.py` has the
state of a connection, and `server.py` its socket. `replication.py`, `events.py` and `health.py` lead clients
to a node that works.
"""
