"""What the harness and a simulated process tell each other: the `order` that starts a process, the `events`
that the harness delivers, and the `actions` that the process asks for.

Read `events.py` first, and then `actions.py`.

Both sides import these modules, a process before its standard library is replaced, so they import nothing but
`typing`. A message crosses the link as a plain tuple of its type's name and its fields, because `marshal`
takes no other classes. For the same reason, fields hold only built-in types.
"""

from __future__ import annotations

from typing import Any

Message = tuple[Any, ...]
"""An action or an event on the link."""
Port = int | str
"""A port of TCP, or the path of a local socket."""
Address = tuple[str, int]
Key = tuple[int, int]
"""The name of a shared object: the process that first shared it, and its descriptor there."""
Route = tuple[str, Any]
"""A socket in the network's events: `connection` and a number, or `listener` or `receiver` and a port."""

FAKES_NETWORK = "10.0.1."
"""The beginning of the addresses of fakes."""


class ProtocolError(Exception):
    """A message is unknown, or nothing handles it. This is a bug of the simulator, not of the program."""
