"""The inside of a simulated process: the time, threads, sockets and randomness that a Python program gets.

Read `kernel.py` first, which takes the turns of a process, and then `scheduler.py` for its threads.

`server.py` replaces the lowest layer of Python before any other module is imported, so asyncio, trio and
every library above it run as they are. It imports only the standard library, as a program may have an
interpreter of its own. The simulator's side is `harness/simulator/programs/`.

docs/reference/simulation.md lists the main differences from Linux that do not stop a run. These are rarer:

- `process_time()` counts waiting too. The keys of TLS sessions are not seeded, and the dates of a
  certificate's issuers are not checked.
- `O_SYNC` and `msync` make the whole file durable. They stop all threads meanwhile, as does a sync in a C
  library. The time of a directory whose entries have changed is real.
- A private copy has no other hard links, and a process that was already reading the original continues to
  read it. A directory of the user's keeps its mode and times.
- C code can only use the TCP sockets that it has opened or duplicated, and pycurl cannot reach a fake by
  HTTPS. `close` never waits for `SO_LINGER`.
- An epoll object cannot be polled itself. With a timeout of zero, it may leave out a readable socket for
  some tenths of a second, so that a busy event loop handles requests in other orders.
- Calls for the priority, the processors or the resource limits of a process always apply to the caller. A
  process can only signal those of its own program, and `wait4` reports no use of resources.
- What a C library writes to a child's standard output goes to the log, even if that is a pipe.
- No thread stops inside the parts of SQLAlchemy, Django, pydantic and httpx that build a query or parse a
  request. A signal handler's exception waits until a library in C has returned.
- Locks, sockets and pollers are written in Python, so their `repr` and their exceptions may differ.
"""
