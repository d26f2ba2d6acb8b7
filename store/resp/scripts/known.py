"""The scripts that EVALSHA can name. As in Redis, each node has its own, until it restarts."""

from __future__ import annotations

from hashlib import sha1
from typing import Final

BYTES_MAX: Final = 8 << 20
ENTRY_BYTES: Final = 256
"""What Python needs for a script, apart from its source."""


def digest_of(source: bytes) -> bytes:
    return sha1(source, usedforsecurity=False).hexdigest().encode()


class KnownScripts:
    """Beyond `BYTES_MAX`, it forgets those that were not used for the longest time."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self._sources: dict[bytes, bytes] = {}
        self._bytes = 0

    def get(self, digest: bytes) -> bytes | None:
        source = self._sources.pop(digest.lower(), None)
        if source is not None:
            self._sources[digest.lower()] = source
        return source

    def add(self, digest: bytes, source: bytes) -> None:
        if self.get(digest) is None:
            self._sources[digest] = source
            self._bytes += len(source) + ENTRY_BYTES
        while self._bytes > BYTES_MAX:
            self._bytes -= len(self._sources.pop(next(iter(self._sources)))) + ENTRY_BYTES
