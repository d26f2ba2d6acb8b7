"""The connections of nodes and clients, with their authentication.

Read `wire.py` first for the format. `server.py` accepts connections, and `link.py` opens those to peers.
"""
