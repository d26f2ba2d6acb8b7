"""The deterministic simulator, in which one seed gives one history. Its parts are:

world       virtual time, with the network, clocks and disks; the bundled store's nodes run directly in it
programs    users' Python programs as nodes of that world: each is a real process that takes turns with it
inside      the code that runs within such a process, and replaces its sockets, threads, clocks and randomness
protocol    the orders, events and actions that pass between `programs` and such a process
native      real servers, such as PostgreSQL, as nodes of that world
isolation   the C library that keeps processes away from the user's files and servers
common      the C code that the libraries of `inside`, `native` and `isolation` share
"""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
