"""A user's service, described by command lines or by classes. See docs/how-to/service.md.

Read `description.py` first.

description    `Service`
arguments      the checks of its arguments
command_line   a service that is given by its command line, with placeholders
supervisor     starts a command again whenever it exits
servers, mysql, sqlite   `Postgres`, `Redis`, `MySQL` and `SQLite` as nodes
time_zones     what fills the tables of time zones in `MySQL`
sqlite_node    the program of a `SQLite()` node, which executes nothing
object_node    the program of a node that holds an instance of the user's class
object_calls   the clients' side of the connection to such a node
frames         the messages between the two
"""
