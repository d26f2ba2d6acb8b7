"""The inside of a simulated process: the time, threads, sockets and randomness that a Python program gets.

Read `kernel.py` first, which takes the turns of a process, and then `scheduler.py` for its threads.

`server.py` replaces the lowest layer of Python before any other module is imported, so asyncio, trio and
every library above it run as they are. It imports only the standard library, as a program may have an
interpreter of its own. The simulator's side is `harness/simulator/programs/`.
"""
