"""The deterministic simulator, in which one seed gives one history. It has three parts:

world       virtual time, with the network, clocks and disks; the bundled store's nodes run directly in it
programs    users' Python programs as nodes of that world: each is a real process that takes turns with it
inside      the code that runs within such a process, and replaces its sockets, threads, clocks and randomness
"""
