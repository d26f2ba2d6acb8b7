"""Real servers, such as PostgreSQL and Redis, as simulated processes. See docs/design/simulator.md.

`library/` is preloaded into the server, and the modules of this package are its counterpart in the harness.
Read `server.py` first, and then `threads.py`.
"""
