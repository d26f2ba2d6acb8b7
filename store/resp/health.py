"""PING, with which balancers check a server. A node fails it without a majority, while its disk hangs, and
while its cluster waits for `kv load`. It then fails ROLE and the section of INFO on replication, too. HELLO
and the other commands for connecting work regardless.
"""

from __future__ import annotations

from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.errors import unavailable, wrong_count
from stormcellar.store.resp.wire import Reply, Words


async def ping(connection: Connection, words: Words) -> Reply:
    """A subscriber only checks its connection, which it must keep in order to learn of the recovery."""
    if connection.queue is not None:
        return connection.queue.add(words)
    if len(words) > 2:
        raise wrong_count("ping")
    if connection.only_listens:
        return [b"pong", b"".join(words[1:])]
    if not (connection.subscriptions or await connection.port.is_healthy()):
        raise unavailable(connection.port.why_unhealthy)
    return words[1] if len(words) == 2 else "PONG"
