"""PING, with which balancers check a server. A node without a majority fails it, as it fails ROLE and the
section of INFO on replication. HELLO and the other commands for connecting work regardless.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.errors import unavailable, wrong_count
from stormcellar.store.resp.wire import Reply, Words

NO_MAJORITY: Final = "this node reaches no majority; try another one"


async def ping(connection: Connection, words: Words) -> Reply:
    """A subscriber only checks its connection, which it must keep in order to learn of the recovery."""
    if connection.queue is not None:
        return connection.queue.add(words)
    if len(words) > 2:
        raise wrong_count("ping")
    if connection.only_listens:
        return [b"pong", b"".join(words[1:])]
    if not (connection.subscriptions or await connection.port.is_healthy()):
        raise unavailable(NO_MAJORITY)
    return words[1] if len(words) == 2 else "PONG"
