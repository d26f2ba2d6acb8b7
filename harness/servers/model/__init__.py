"""The values that pass between strategies, executors and the journal. Read `result.py` first.

The case itself is in `harness/one_run/server_case.py`, because any run directory may contain one.

result        what has happened in a case
purpose       why it was played
failure       one thing that has gone wrong in it
coverage      the situations that rounds have reached
steps         the file calls and log lines that they have seen
crash_points  the failpoints of a single node, and which of them have been checked
backlog       the failures that a later job is to sort
defects       the bugs that are known by their shrunk commands
"""
