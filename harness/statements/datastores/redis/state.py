"""The keys of a Redis server.

Only the keys that differ are rewritten, because removing a stream would also end the reads that wait for it.
"""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from io import BufferedRWPair
from typing import Any, Final, NamedTuple

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.statements.datastores.errors import NotRestorable

TIMEOUT_S: Final = 30.0
_NUMBERED: Final = re.compile(r"[^:/.{}]*\d[^:/.{}]*")
_ALL_KEYS: Final = b"""
local info, time = redis.call('INFO', 'server') .. redis.call('INFO', 'persistence'), redis.call('TIME')
local stamp, now_ms = redis.call('INFO', 'keyspace'):gsub(',avg_ttl=%d+', ''), time[1] * 1000 + time[2] / 1000
for _, name in ipairs({'run_id', 'rdb_changes_since_last_save', 'rdb_last_save_time', 'rdb_saves'}) do
    stamp = stamp .. ' ' .. (info:match(name .. ':(%w+)') or '')
end
stamp = redis.sha1hex(stamp .. table.concat({redis.call('INFO', 'commandstats'):match('flushall:calls=%d+')}))
if stamp == ARGV[1] then return {stamp, now_ms, {}} end
local reads = {
    string = {'GET'}, list = {'LRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'},
    zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, stream = {'XRANGE', '-', '+'}, ['ReJSON-RL'] = {'JSON.GET'},
}
local all = {}
for db in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):') do
    redis.call('SELECT', db)
    for _, key in ipairs(redis.call('KEYS', '*')) do
        local kind = redis.call('TYPE', key).ok
        local read = reads[kind] or {'DUMP'}
        local value = redis.call(read[1], key, unpack(read, 2))
        all[#all + 1] = {tonumber(db), key, redis.call('DUMP', key), redis.call('PTTL', key), kind, value}
    end
end
return {stamp, now_ms, all}
"""
"""Returns no keys if the server's counters of changes still give the stamp that is its argument."""


class Value(NamedTuple):
    """`dump` is the value as `DUMP` gives it. `ttl_ms` is 0 for a key that does not expire. `text` is a
    string itself, and otherwise JSON in an order that does not depend on the key's past."""

    dump: bytes
    ttl_ms: int
    text: str

    @property
    def is_sequence(self) -> bool:
        """Whether it is a list or a stream. Only the dump of a string begins with a zero."""
        return self.text.startswith("[") and not self.dump.startswith(b"\0")


RedisContents = Mapping[tuple[int, bytes], Value]
"""The values by the number of their database and their key."""


class RedisState:
    """Implements `State` and `HasLocks`. The keys with one pattern are the rows of a table, such as
    `cache:cart:?` if the `node` is called `cache`."""

    def __init__(self, host: str, port: int, node: str = "redis") -> None:
        self._address = host, port
        self._node = node
        self._stream: BufferedRWPair | None = None
        self._stamp = b""
        self._read_ms = 0
        self._contents: RedisContents = {}
        self._held_locks: Callable[[], Collection[str]] = tuple

    def overlook(self, held: Callable[[], Collection[str]]) -> None:
        self._held_locks = held

    def read(self) -> RedisContents:
        [(stamp, now_ms, found)] = self._run([(b"EVAL", _ALL_KEYS, 0, self._stamp)])
        if stamp != self._stamp:
            self._stamp, self._read_ms = stamp, now_ms
            self._contents = {
                (db, key): Value(dump, max(ttl_ms, 0), _rendered(kind, value))
                for db, key, dump, ttl_ms, kind, value in sorted(found)
                if ttl_ms != 0  # it expires in this very millisecond
            }
        contents = _aged(self._contents, now_ms - self._read_ms)
        if contents and (held := {key.encode() for key in self._held_locks()}):
            return {(db, key): value for (db, key), value in contents.items() if key not in held}
        return contents

    def changes(self, before: RedisContents, after: RedisContents) -> list[Change]:
        found = []
        for place in sorted({place for place, _ in before.items() ^ after.items()}):
            db, key = place
            old, new = _row(key, before.get(place)), _row(key, after.get(place))
            table = f"{self._node}:{_NUMBERED.sub('?', key.decode(errors='replace'))}"
            name = f"{_text(key)} in database {db}" if db else _text(key)
            if not old:
                found.append(Change(table, "new", name, new))
            elif old != new:
                found.append(Change(table, "changed" if new else "gone", name, new, old))
        return found

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {}

    def expired(self, before: RedisContents, after: RedisContents) -> RedisContents:
        return {place: value for place, value in after.items() if place in before or not value.ttl_ms}

    def is_busy(self) -> bool:
        """Redis carries out a transaction all at once."""
        return False

    def restore(self, contents: RedisContents, *, shift_ids: bool | Collection[str] = False) -> None:
        """A key that expires gets back the time that it had left. Redis has no sequences to shift."""
        now, commands = self.read(), list[Sequence[bytes | int]]()
        for db, key in sorted(now.keys() - contents.keys()):
            commands += [(b"SELECT", db), (b"DEL", key)]
        for (db, key), value in contents.items():
            if now.get((db, key)) != value:
                commands += [(b"SELECT", db), (b"RESTORE", key, value.ttl_ms, value.dump, b"REPLACE")]
        if commands:
            self._run(commands)

    def close(self) -> None:
        if self._stream is not None:
            with suppress(OSError):
                self._stream.close()
        self._stream = None

    def _run(self, commands: Sequence[Sequence[bytes | int]]) -> list[Any]:
        """Connects again if the server has restarted. All our commands may be repeated."""
        if self._stream is not None:
            with suppress(OSError, NotRestorable):
                return self._exchange(commands)
        try:
            return self._exchange(commands)
        except OSError as error:
            raise NotRestorable(f"Redis cannot be reached: {error}") from None

    def _connect(self) -> socket.socket:
        return socket.create_connection(self._address, TIMEOUT_S)

    def _exchange(self, commands: Sequence[Sequence[bytes | int]]) -> list[Any]:
        try:
            if self._stream is None:
                with self._connect() as server:
                    self._stream = server.makefile("rwb")  # which keeps the connection open
            self._stream.write(b"".join(map(_encoded, commands)))
            self._stream.flush()
            return [_reply(self._stream) for _ in commands]
        except BaseException:
            self.close()
            raise


def _aged(contents: RedisContents, age_ms: int) -> RedisContents:
    aged = dict(contents)
    for place, value in contents.items():
        if 0 < value.ttl_ms <= age_ms:
            del aged[place]
        elif value.ttl_ms:
            aged[place] = value._replace(ttl_ms=value.ttl_ms - age_ms)
    return aged


def _row(key: bytes, value: Value | None) -> dict[str, str | None]:
    if value is None:
        return {}
    return {"key": _text(key), "value": value.text, "expires": "yes" if value.ttl_ms else "no"}


def _rendered(kind: bytes, value: Any) -> str:
    whole: object
    match kind:
        case b"list":
            whole = list(map(_text, value))
        case b"set":
            whole = dict.fromkeys(map(_text, value), True)
        case b"hash" | b"zset":
            whole = _fields(value)
        case b"stream":
            whole = [{"id": _text(id), "fields": _fields(fields)} for id, fields in value]
        case _:
            return _text(value)
    return json.dumps(whole, ensure_ascii=False, sort_keys=True)


def _fields(flat: Sequence[bytes]) -> dict[str, str | list[str]]:
    """The entry of a stream may have a field more than once, which then gets a list."""
    fields: dict[str, list[str]] = {}
    for name, value in zip(flat[::2], flat[1::2], strict=True):
        fields.setdefault(_text(name), []).append(_text(value))
    return {name: values if len(values) > 1 else values[0] for name, values in fields.items()}


def _text(data: bytes) -> str:
    """Binary data are written as in Python. So is text that looks like that, so that no two values agree."""
    try:
        return repr(data) if data.startswith((b"b'", b'b"')) else data.decode()
    except UnicodeDecodeError:
        return repr(data)


def _encoded(command: Sequence[bytes | int]) -> bytes:
    words = [word if isinstance(word, bytes) else b"%d" % word for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def _reply(stream: BufferedRWPair) -> Any:
    line = stream.readline()
    kind, rest = line[:1], line[1:-2]
    if kind == b"*":
        return [_reply(stream) for _ in range(int(rest))]
    if kind == b"$":
        return b"" if int(rest) < 0 else stream.read(int(rest) + 2)[:-2]
    if kind in (b":", b"+"):
        return int(rest) if kind == b":" else rest
    raise NotRestorable(f"Redis reported: {rest.decode(errors='replace') or 'nothing'}")
