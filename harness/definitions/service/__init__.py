"""A user's service, described by command lines or by classes. See docs/how-to/service.md.

description    `Service`
arguments      the checks of its arguments
object_node    the program of a node that holds an instance of the user's class
object_calls   the clients' side of the connection to such a node
frames         the messages between the two
"""
