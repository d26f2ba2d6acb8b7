"""Commands on hosts reached by SSH, with a deadline on everything.

Read `connection.py` first.

`host.py` describes a host, `hosts_file.py` and `openssh_config.py` read hosts from files, and `connection.py`
is the interface for the rest of the harness. `transport.py` and `remote_command.py` do the blocking work in
threads; `known_hosts.py` decides whether to trust a host, and `identities.py` finds the keys for the login.
Only `shell.py` builds command lines for hosts. There is no terminal. Files are sent as the input of a
command.
"""
