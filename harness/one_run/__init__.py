"""One run, from its plan to its verdict and its report.

Read `run_plan.py` first, which makes a run with a directory and reports. A search makes many runs, so it
uses `trial.py`, which keeps only the outcome, and `tries.py`, which plays many a `Case` on one cluster.
`rounds.py` plays several short runs on one start of real servers.
`server_case.py` has the value that lists them.

long_run/   plays a long run as rounds, and adds them up to one verdict
assembly/   creates the system, the cluster, the workload and the faults
analysis/   turns the history into a verdict
report/     shows that verdict in the terminal, as HTML and for CI
"""
