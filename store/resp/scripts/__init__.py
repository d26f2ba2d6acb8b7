"""Lua scripts, which are atomic because they run on a draft, as a transaction does.

`commands.py` runs a script's calls. Lua itself runs in a child process, because a single instruction can take
minutes, as `string.find` does with a bad pattern. `interpreter.py` shares a few of these processes among
the scripts, `child.py` is the node's side of one, `worker.py` is its program, and `sandbox.lua` decides what
a script can see.
"""
