"""The program of a node's tracer, which stops the node's threads at their syncs, renames, unlinks,
truncations and log lines, and on request also at their writes, creations and opens. Read `loop.py` first.
`../tracer.py` starts it, and gives it orders. It can also stop threads in the server's own code; for that,
read `breakpoints.py`, `delays.py` and `code_orders.py`.

A seccomp filter chooses the calls, so the others never reach the tracer. A process cannot get rid of its
filter, and without a tracer the chosen calls would fail. So the kernel kills the node if the tracer exits.
"""
