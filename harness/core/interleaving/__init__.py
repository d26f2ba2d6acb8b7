"""Scripts: the order in which the operations, the faults and the single steps of a run take place.

Read `turns.py` first for what a script is, and then `gate.py`, which makes a run follow it.

A script names each step by its operation and its statement, and never by a time or by a position in a random
stream. So it still fits when another operation is removed, or when the application sends one more statement.
"""
