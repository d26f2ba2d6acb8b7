"""Runs users' programs and real servers on virtual time, so that one seed gives one history.

The time, the network and the disks are those of `harness/core/world/`. Read docs/design/applications.md
first, and then `programs/cluster.py`.

programs/    users' Python programs as nodes: each is a real process that takes turns with the world
inside/      the code within such a process, which replaces its sockets, threads, clocks and randomness
protocol/    the orders, events and actions that pass between `programs` and such a process
native/      real servers, such as PostgreSQL, as nodes
maelstrom/   nodes that speak Maelstrom's protocol; they use the simulated network, but in real time
isolation/   the C library that keeps processes away from the user's files and servers
common/      the C code that the libraries of `inside`, `native` and `isolation` share
python_programs   tells whether the nodes of a database can be simulated
"""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
