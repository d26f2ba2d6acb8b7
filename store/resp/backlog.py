"""Takes a long pipeline from its socket while its first commands run.

A client whose `send` blocks for a few seconds gives up, and many then send the whole pipeline again, which
applies its first commands twice. So the waiting commands are kept here instead of in the socket. Once there
is no room for more, the client is slowed down to our pace. If that pace would block it for too long, the
backlog overflows, and its commands are refused, which is quick.
"""

from __future__ import annotations

from typing import Final

import trio

from stormcellar.store.net.channel import Channel
from stormcellar.store.net.server import SHARE_BYTES
from stormcellar.store.resp.memory import Memory, Share
from stormcellar.store.resp.wire import Parser

PROGRESS_BYTES: Final = 1 << 20
"""A blocked sender only continues after about this much has left its socket."""
OVERFLOW: Final = "the waiting commands of pipelines fill a 16th of memory_mb; send shorter pipelines"


class Backlog:
    """Fills `parser` from `channel`. `memory` is for the backlogs of all connections. The client may be
    blocked for `patience_s`."""

    def __init__(self, channel: Channel, parser: Parser, memory: Memory, patience_s: float) -> None:
        self._channel = channel
        self._parser = parser
        self._memory = memory
        self._patience_s = patience_s
        self._share = Share(memory, "the waiting commands")
        self._blocked_since: float | None = None
        self._taken_since = 0

    def read_ahead(self) -> bool:
        """Takes what has arrived, as far as there is room. Returns False if the backlog overflows."""
        self._share.resize(self._parser.waiting_bytes)
        while self._has_room():
            data = self._channel.receive_arrived()
            if not data:
                self._blocked_since = None
                return True
            self._parser.feed(data)
            self._share.resize(self._parser.waiting_bytes)
            self._taken_since += len(data)
        if self._blocked_since is None or self._taken_since >= PROGRESS_BYTES:
            self._blocked_since, self._taken_since = trio.current_time(), 0
        return trio.current_time() - self._blocked_since < self._patience_s

    def release(self) -> None:
        self._share.resize(0)
        self._blocked_since = None

    def _has_room(self) -> bool:
        return self._share.held < SHARE_BYTES or self._memory.used < self._memory.bytes_max
