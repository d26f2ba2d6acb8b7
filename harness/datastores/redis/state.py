"""The keys of a Redis server.

Only the keys that differ are rewritten, because removing a stream would also end the reads that wait for it.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from io import BufferedReader
from typing import Any, Final, NamedTuple

from stormcellar.harness.datastores.errors import NotRestorable

TIMEOUT_S: Final = 30.0
_ALL_KEYS: Final = b"""
local function text(key)
    local kind, items = redis.call('TYPE', key).ok, {}
    if kind == 'string' then return redis.call('GET', key)
    elseif kind == 'list' then items = redis.call('LRANGE', key, 0, -1)
    elseif kind == 'zset' then items = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
    elseif kind == 'set' then items = redis.call('SMEMBERS', key) table.sort(items)
    elseif kind == 'stream' then return redis.call('XLEN', key) .. ' entries'
    elseif kind == 'hash' then
        local flat = redis.call('HGETALL', key)
        for at = 1, #flat, 2 do items[#items + 1] = flat[at] .. '=' .. flat[at + 1] end
        table.sort(items)
    end
    return table.concat(items, ', ')
end
local all = {}
for db in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):') do
    redis.call('SELECT', db)
    for _, key in ipairs(redis.call('KEYS', '*')) do
        all[#all + 1] = {tonumber(db), key, redis.call('DUMP', key), redis.call('PTTL', key), text(key)}
    end
end
return all
"""


class Value(NamedTuple):
    """`dump` is the value as `DUMP` gives it. `ttl_ms` is 0 for a key that does not expire. `text` is the
    value for people, in an order that does not depend on its past."""

    dump: bytes
    ttl_ms: int
    text: str


RedisContents = Mapping[tuple[int, bytes], Value]
"""The values by the number of their database and their key."""


class RedisState:
    """The methods raise `NotRestorable`."""

    def __init__(self, host: str, port: int) -> None:
        self._address = host, port

    def read(self) -> RedisContents:
        [found] = self._run([(b"EVAL", _ALL_KEYS, 0)])
        return {
            (db, key): Value(dump, max(ttl_ms, 0), text.decode(errors="backslashreplace"))
            for db, key, dump, ttl_ms, text in sorted(found)
        }

    def restore(self, saved: RedisContents) -> None:
        """A key that expires gets back the time that it had left."""
        now, commands = self.read(), list[Sequence[bytes | int]]()
        for db, key in sorted(now.keys() - saved.keys()):
            commands += [(b"SELECT", db), (b"DEL", key)]
        for (db, key), value in saved.items():
            if now.get((db, key)) != value:
                commands += [(b"SELECT", db), (b"RESTORE", key, value.ttl_ms, value.dump, b"REPLACE")]
        if commands:
            self._run(commands)

    def close(self) -> None:
        """Does nothing, because each call has a connection of its own."""

    def _run(self, commands: Sequence[Sequence[bytes | int]]) -> list[Any]:
        try:
            with (
                socket.create_connection(self._address, TIMEOUT_S) as server,
                server.makefile("rb") as stream,
            ):
                server.sendall(b"".join(map(_encoded, commands)))
                return [_reply(stream) for _ in commands]
        except OSError as error:
            raise NotRestorable(f"Redis cannot be reached: {error}") from None


def _encoded(command: Sequence[bytes | int]) -> bytes:
    words = [word if isinstance(word, bytes) else b"%d" % word for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def _reply(stream: BufferedReader) -> Any:
    line = stream.readline()
    kind, rest = line[:1], line[1:-2]
    if kind == b"*":
        return [_reply(stream) for _ in range(int(rest))]
    if kind == b"$":
        return b"" if int(rest) < 0 else stream.read(int(rest) + 2)[:-2]
    if kind in (b":", b"+"):
        return int(rest) if kind == b":" else rest
    raise NotRestorable(f"Redis reported: {rest.decode(errors='replace') or 'nothing'}")
