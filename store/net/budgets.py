"""How much of a port's connections the clients may hold that wait, or that keep the node waiting.

An idle connection can be replaced by a new one, and a busy one is soon idle. But a *listener*, which is a
watch or a subscriber, stays for as long as it likes, and so does a *slow* client, which does not read its
responses or finish its request. Each kind therefore has a budget, and the two together always leave an eighth
of the connections for writes and renewals.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypeVar

import trio

SLOW_S: Final = 0.25
"""A client counts as slow once the node has waited this long for it."""

T = TypeVar("T")


def listeners_max(connections_max: int) -> int:
    """Further listeners are refused."""
    return connections_max * 3 // 4


def slowest(awaited: Mapping[T, float], connections_max: int) -> T | None:
    """The connection that a full port should close for a new one, if the slow ones exceed their budget.
    `awaited` has the time since which the node has been waiting for each client."""
    since = trio.current_time() - SLOW_S
    slow = [connection for connection, at in awaited.items() if at <= since]
    return min(slow, key=awaited.__getitem__) if len(slow) > connections_max // 8 else None
