"""The command `kv`.

Read `main.py` first. `commands.py` names the module of each command.
"""
