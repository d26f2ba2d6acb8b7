"""Small replicated systems whose truth is known, played through the real runner and analysis in virtual time.

`design.py` has the choices that make up a system, and `system.py` behaves accordingly and records what really
happened. `cluster.py` offers it to the harness, and `playing.py` plays a run on it. `cases.py` generates and
shrinks cases, `truth.py` says whether a verdict is wrong, and `figures.py` whether an incident is.

The model leaves out the clients' threads, the relay and the start of processes. Messages between its nodes
take no time, and a request that has timed out is never carried out later.
"""
