"""Executes commands in the numbered databases of one Redis server, and dumps them."""

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import redis

from stormcellar.systems import Namespace, Refused, Unsupported
from stormcellar.systems.clients.long_values import abridged

RESPONSE_S = 10
IDLE_S = 0.005
"""Only after this time is a connection checked before its next request, which costs as much as a request."""
NAMESPACES = 2048
"""The second database of a namespace has a number that is so much higher."""
IN_SECOND = "DB1:"
"""Precedes the keys of that database in a dump."""
INLINE_BYTES_MAX = 16_000
WORD = re.compile(rb""""((?:\\.|[^"\\])*)"|'([^']*)'|(\S+)""")
END = b"end-of-responses"
TYPES = ("string", "list", "set", "zset", "hash", "stream", "array", "vectorset")
OF_STREAM = ("length", "last-generated-id", "max-deleted-entry-id", "entries-added")
OF_GROUP = ("last-delivered-id", "entries-read", "lag")
RESTORE_ALL = """local keys = redis.call('KEYS', '*')
for _, key in ipairs(keys) do
  local backup, expiry = redis.call('DUMP', key), redis.call('PEXPIRETIME', key)
  redis.call('DEL', key)
  redis.pcall('RESTORE', key, string.format('%d', math.max(expiry, 0)), backup, 'ABSTTL')
end
return #keys"""
"""If a key cannot be restored, the next dump lacks it, so that the finding has its commands."""


class Databases:
    """It has a connection of its own, so that modelled operations stay in database 0."""

    def __init__(self, server: Any) -> None:
        self._connection = server.connection_pool.make_connection()
        self._connection.socket_timeout = RESPONSE_S
        self._checked_s = 0.0
        self._pipelined: dict[tuple[object, ...], Any] = {}

    def close(self) -> None:
        self._connection.disconnect()

    def execute(self, space: Namespace, command: str) -> None:
        """Sends the text as inline commands, which the server splits into words as `redis-cli` would. It
        only takes short ones in that form."""
        if not self._select(space):
            raise Refused(f"the server has too few databases; start it with --databases {2 * NAMESPACES}")
        requests = with_names(space, command).encode().split(b" ; ")
        self._connection.send_packed_command([b"".join(map(self._packed, [*requests, b"ECHO " + END]))])
        *_, response = [self._response() for _ in requests]
        self._expect_end()
        if isinstance(response, Exception):
            raise Refused(str(response))

    def _expect_end(self) -> None:
        """Reads the response to the `ECHO` that follows each command. An error in its place is either that
        response or a second one to the command, which the response after it tells."""
        end = self._response()
        if end == END:
            return
        is_extra = end != b"QUEUED"  # as in a transaction that the server has not ended
        if isinstance(end, Exception):
            self._connection.send_command("PING")
            if (following := self._response()) == b"PONG":
                return
            is_extra = following == END
        self.close()
        if is_extra:
            raise AssertionError("more than one response")

    def _packed(self, request: bytes) -> bytes:
        if len(request) <= INLINE_BYTES_MAX:
            return request + b"\r\n"
        return b"".join(self._connection.pack_command(*split(request)))

    def dump(self, space: Namespace) -> dict[str, Any]:
        found = self._dump_keys(space)
        second = Namespace.numbered(space.number + NAMESPACES)
        for kind, entries in self._dump_keys(second).items() if self._may_have_keys(second) else ():
            found.setdefault(kind, {}).update({IN_SECOND.encode() + key: entries[key] for key in entries})
        return found | {"libraries": self._libraries(space)}

    def _may_have_keys(self, space: Namespace) -> bool:
        """Most second databases are empty, which this finds out in one round trip."""
        requests = [("SELECT", space.number), ("DBSIZE",), ("SELECT", self._connection.db)]
        return self._ask_all(requests) != [b"OK", 0, b"OK"]

    def _libraries(self, space: Namespace) -> dict[bytes, Any]:
        """A release without functions has none, so that an upgrade changes nothing."""
        listed = self._ask_if_known("FUNCTION", "LIST", "LIBRARYNAME", f"{space}_*", "WITHCODE")
        if isinstance(listed, Unsupported):
            return {}
        return {
            each[b"library_name"]: {
                "code": each[b"library_code"],
                "flags": {own[b"name"]: sorted(own[b"flags"]) for own in map(pairs, each[b"functions"])},
            }
            for each in map(pairs, listed)
        }

    def _dump_keys(self, space: Namespace) -> dict[str, Any]:
        found: dict[str, Any] = {kind: {} for kind in TYPES}
        keys = self._keys(space)
        self._pipeline([(verb, key) for key in keys for verb in ("TYPE", "PEXPIRETIME")])
        for key in keys:
            kind = self._ask("TYPE", key).decode()
            entry = self._contents(kind, key) | {"expiry": self._ask_if_known("PEXPIRETIME", key)}
            found.setdefault(kind, {})[key] = entry
        return found

    def dump_and_restore(self, space: Namespace) -> int:
        """Returns the number of keys."""
        return int(self._ask("EVAL", RESTORE_ALL, 0)) if self._select(space) else 0

    def dump_and_restore_libraries(self) -> None:
        """If they cannot be restored, the next dumps lack them."""
        if not isinstance(backup := self._ask_if_known("FUNCTION", "DUMP"), Unsupported):
            self._ask("FUNCTION", "FLUSH")
            with suppress(redis.ResponseError):
                self._ask("FUNCTION", "RESTORE", backup)

    def info(self, section: str) -> dict[str, str]:
        self._reopen_if_idle()
        return dict(re.findall(r"(\w+):(\S+)", self._ask("INFO", section).decode()))

    def ask(self, *words: object) -> Any:
        """Sends a command that belongs to no namespace."""
        self._reopen_if_idle()
        return self._ask(*words)

    def _keys(self, space: Namespace) -> list[bytes]:
        return list(self._ask("KEYS", "*")) if self._select(space) else []

    def _contents(self, kind: str, key: bytes) -> dict[str, Any]:
        match kind:
            case "string":
                return {"value": abridged(self._ask("GET", key) or b"")}
            case "list":
                return {"elements": [*map(abridged, self._ask("LRANGE", key, 0, -1))]}
            case "set":
                return {"members": sorted(self._ask("SMEMBERS", key))}
            case "zset":
                scores = pairs(self._ask("ZRANGE", key, 0, -1, "WITHSCORES"))
                return {
                    "scores": {member: float(score) for member, score in scores.items()},
                    "order": [*scores],
                }
            case "hash":
                return {"fields": self._hash(key)}
            case "stream":
                return self._stream(key)
            case "array":
                elements = pairs(self._ask("ARSCAN", key, 0, self._ask("ARLEN", key)))
                return {
                    "elements": {at: abridged(each) for at, each in elements.items()},
                    "next": self._ask("ARNEXT", key),
                }
            case "vectorset":
                members = self._ask("VRANDMEMBER", key, self._ask("VCARD", key))
                return {"members": {member: self._vector(key, member) for member in members}}
        return {"value": Unsupported(f"the dump does not know the type {kind}")}

    def _stream(self, key: bytes) -> dict[str, Any]:
        return _stream(pairs(self._ask("XINFO", "STREAM", key, "FULL", "COUNT", 0)))

    def _hash(self, key: bytes) -> dict[bytes, Any]:
        values = pairs(self._ask("HGETALL", key))
        expiries = values and self._ask_if_known("HPEXPIRETIME", key, "FIELDS", len(values), *values)
        if isinstance(expiries, Unsupported):
            expiries = [expiries] * len(values)
        return {
            field: {"value": abridged(value), "expiry": expiry}
            for (field, value), expiry in zip(values.items(), expiries, strict=True)
        }

    def _vector(self, key: bytes, member: bytes) -> dict[str, Any]:
        return {"vector": self._ask("VEMB", key, member), "attributes": self._ask("VGETATTR", key, member)}

    def _select(self, space: Namespace) -> bool:
        """False if the server lacks that database. The library selects `db` again whenever it reconnects."""
        self._reopen_if_idle()
        if self._connection.db != space.number:
            try:
                self._ask("SELECT", space.number)
            except redis.ResponseError as error:
                if "out of range" in str(error) or "cluster mode" in str(error):
                    return False
                raise
            self._connection.db = space.number
        return True

    def _ask_if_known(self, *words: object) -> Any:
        try:
            return self._ask(*words)
        except redis.ResponseError as error:
            if not self._means_lacking(error):
                raise
            return Unsupported(f"the server lacks {words[0]}")

    def _means_lacking(self, error: Exception) -> bool:
        """Whether the server is older than the command."""
        return "unknown command" in str(error)

    def _reopen_if_idle(self) -> None:
        if time.monotonic() > self._checked_s + IDLE_S:
            reopen_if_closed(self._connection)
        self._checked_s = time.monotonic()

    def _pipeline(self, requests: Sequence[tuple[object, ...]]) -> None:
        """Sends these reads at once, and keeps each response for its `_ask`."""
        self._pipelined = dict(zip(requests, self._ask_all(requests), strict=True))

    def _ask_all(self, requests: Sequence[tuple[object, ...]]) -> list[Any]:
        """Each response may be an error."""
        try:
            self._connection.send_packed_command(self._connection.pack_commands(requests))
            return [self._response() for _ in requests]
        except Exception:  # the other responses would go to later requests
            self.close()
            raise

    def _ask(self, *words: object) -> Any:
        if words in self._pipelined:
            if isinstance(response := self._pipelined.pop(words), Exception):
                raise response
            return response
        self._connection.send_command(*words)
        return self._connection.read_response(disable_decoding=True)

    def _response(self) -> Any:
        try:
            return self._connection.read_response(disable_decoding=True)
        except redis.ResponseError as error:
            return error


def with_names(space: Namespace, command: str) -> str:
    """Fills in what `commands/redis.py` calls `DB0`, `DB1` and `LIB0`."""
    command = re.sub(r"\bDB([01])\b", lambda found: str(space.number + NAMESPACES * int(found[1])), command)
    return command.replace("LIB0_", f"{space}_")


def split(request: bytes) -> list[bytes]:
    """Its words, as `redis-cli` would find them."""
    return [_unquoted(found) for found in WORD.finditer(request)]


def _unquoted(found: re.Match[bytes]) -> bytes:
    escaped, literal, bare = found.groups()
    if escaped is not None:
        return escaped.decode("unicode_escape").encode("latin-1")
    return bare if literal is None else literal


def reopen_if_closed(connection: Any) -> None:
    """If the server has closed an idle connection, a request on it would have an unknown outcome."""
    try:
        was_closed = connection.can_read()
    except redis.ConnectionError:
        was_closed = True
    if was_closed:
        connection.disconnect()
        connection.connect()


def _stream(info: dict[bytes, Any]) -> dict[str, Any]:
    """Leaves out the layout in memory, and the times at which this node has last seen each consumer."""
    groups = {group[b"name"]: _group(group) for group in map(pairs, info[b"groups"])}
    counters = {name: info.get(name.encode()) for name in OF_STREAM}
    settings = {name.decode(): value for name, value in info.items() if name.startswith(b"idmp-")}
    return {**stream_entries(info[b"entries"]), "groups": groups, **counters, **settings}


def stream_entries(entries: list[Any]) -> dict[str, Any]:
    """The order of a dict is not compared, so the ids come as a list, too."""
    fields = {entry: [*map(abridged, words)] for entry, words in entries}
    return {"entries": fields, "order": [entry for entry, _ in entries]}


def _group(info: dict[bytes, Any]) -> dict[str, Any]:
    return {
        "consumers": sorted(pairs(consumer)[b"name"] for consumer in info[b"consumers"]),
        "pending": {
            entry: {"consumer": consumer, "delivery-time": time, "delivery-count": count}
            for entry, consumer, time, count in info[b"pending"]
        },
        **{name: info.get(name.encode()) for name in OF_GROUP},
    }


def pairs(response: Any) -> dict[Any, Any]:
    """Depending on the protocol's version, pairs come as a map, as nested lists or as a flat list."""
    if isinstance(response, dict) or (response and isinstance(response[0], list)):
        return dict(response)
    return dict(zip(response[::2], response[1::2], strict=True))
