"""Runs workloads and faults on a cluster, and records the history. In the order of the data flow:

    schedule      the generator of the whole run, from the plan
    staging       the faults of a situation, which wait for events
    random_faults the random faults of a system with a failover
    pacing        how long both of them wait for the events that `absences` sees
    scheduler     which thread carries out which operation, and when
    interpreter   the loop that does it on a real cluster; interpreter_sim in virtual time
    operation     one client operation: requests, responses, and its outcome
    connection    the client's connection, and how it is opened
    client_exceptions, missing_key    the meaning of a client's exceptions
    recorder      the history, on disk
    kept_servers  real servers that serve several runs

Read `run.py` first, because it puts them together. Beside it run `node_status`, `stalls`, `processors`,
`signals` and `observer`.
"""
