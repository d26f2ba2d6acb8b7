"""`harness serve`: a read-only web server for recorded runs, with their files, reports and comparisons.

It listens on loopback by default. There is no login, so every client that can connect can read every run. To
prevent DNS rebinding, requests must name the server by an IP address, as `localhost` or by its `--host`.
`paths` finds the runs and files that may be read, `pages` writes HTML, and `server` answers requests.
Read `server.py` first.
"""
