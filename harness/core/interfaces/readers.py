"""The readers: new clients at every node, which carry out the final operations of a system with a failover.

An old client may still be connected to a deposed leader, and the successor may have had no client at all.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

READER: Final = "reader"
"""The value of `Op.final` for an operation of a reader."""
DIRECT: Final = "direct"
"""The same at a node that claims to lead beside another one."""

own_node_first: Final = ContextVar("own_node_first", default=False)
"""Set while a client for `DIRECT` operations is opened. It then finds its own node first among the nodes,
because a client that takes the first leader in a list of hosts would never reach the second one."""
