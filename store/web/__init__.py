"""A node's HTTP interface, with its metrics.

Read `routes.py` first, which translates HTTP into requests to the node. `http.py` is the server.
"""
