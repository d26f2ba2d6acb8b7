"""The program behind `.ci/run`. tests/README.md says what runs when.

Read `parts.py` first. Only `plugin.py` and `budget.py` need more than the standard library, because `.ci/run`
starts before anything is installed.
"""
