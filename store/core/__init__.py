"""The protocols of a node, without any I/O: a node takes an input, and returns effects.

Read `machine.py` first for that contract, and then `node.py`. `coordinator.py` chooses the procedure for a
request, and `replica.py` stores the data.
"""
