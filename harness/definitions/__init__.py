"""The classes in which a user describes a test, and the code that carries those descriptions out.

Read `service/description.py` first, because most tests begin with a `Service`.

service/    the nodes of an application, as command lines, classes or database servers
journey/    ordinary requests without a rule
scenario/   operations with rules of the user's own
database/   a database under test, with its clients; a service builds on these classes
fakes/      stand-ins for outside services
"""
