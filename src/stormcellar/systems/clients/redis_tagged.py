"""Executes Redis' commands in a single database, where a prefix of the keys is the namespace."""

import re
from contextlib import suppress
from random import Random
from typing import Any

import redis

from stormcellar.systems import Namespace, Refused, Unsupported
from stormcellar.systems.clients.redis_databases import (
    END,
    TYPES,
    WORD,
    Databases,
    reopen_if_closed,
    split,
    stream_entries,
)
from stormcellar.systems.commands import redis_documented
from stormcellar.systems.commands.redis_documented import Documented

NAME = re.compile(rb"[abeghklprsxyz]\d")
"""The keys in `commands/redis.py`. Groups and producers have such names, too, and a prefix does them no
harm."""
BEYOND_NAMESPACE = re.compile(r"\b(FLUSHDB|FLUSHALL|SWAPDB|DB1|LIB0\w*)\b", re.IGNORECASE)

Request = list[bytes]


def script(
    random: Random, vector_sets: bool = True, documented: Documented | Unsupported | None = None
) -> list[str]:
    commands = redis_documented.script(random, documented, vector_sets)
    return [command for command in commands if not BEYOND_NAMESPACE.search(command)]


def tag_of(space: Namespace) -> bytes:
    """A hash tag, with which a cluster keeps all keys of the namespace in one slot."""
    return f"{{{space}}}".encode()


def requests_of(space: Namespace, command: str) -> list[Request]:
    """Splits the command as `redis-cli` would, because not every server takes inline commands."""
    if beyond := BEYOND_NAMESPACE.search(command):
        raise Refused(f"{beyond[0]} would reach other namespaces")
    return [*map(split, with_tags(space, command).encode().split(b" ; "))]


def with_tags(space: Namespace, command: str) -> str:
    tag = tag_of(space)
    return WORD.sub(
        lambda word: tag + word[0] if NAME.fullmatch(word[0]) else word[0], command.encode()
    ).decode()


class TaggedKeys(Databases):
    """The namespaces of one server, whose keys begin with a tag such as `{ns17}`."""

    def execute(self, space: Namespace, command: str) -> None:
        *_, response = self.send(requests_of(space, command))
        if isinstance(response, Exception):
            raise Refused(str(response))

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._dump_keys(space)

    def send(self, requests: list[Request]) -> list[Any]:
        """Returns the response to each, which may be an error."""
        reopen_if_closed(self._connection)
        self._connection.send_packed_command(self._connection.pack_commands([*requests, [b"ECHO", END]]))
        try:
            responses = [self._response() for _ in requests]
            with suppress(redis.ConnectionError):  # a proxy may hang up on a command that it lacks
                self._expect_end()
            return responses
        except redis.InvalidResponse:
            self.close()
            raise AssertionError("a response breaks the protocol") from None

    def _keys(self, space: Namespace) -> list[bytes]:
        return self.keys_with(tag_of(space))

    def keys_with(self, prefix: bytes) -> list[bytes]:
        reopen_if_closed(self._connection)
        pattern = prefix + b"*"
        if not isinstance(keys := self._ask_if_known("KEYS", pattern), Unsupported):
            return list(keys)
        cursor, keys = self._ask("SCAN", 0, "MATCH", pattern, "COUNT", 1000)
        while int(cursor):
            cursor, more = self._ask("SCAN", cursor, "MATCH", pattern, "COUNT", 1000)
            keys += more
        return list(keys)


class ForeignKeys(TaggedKeys):
    """The same on a server that may lack any command, and has its own words for that."""

    def _contents(self, kind: str, key: bytes) -> dict[str, Any]:
        """A type that Redis does not have is read as a string, because that is what its bitmaps and
        HyperLogLogs are."""
        try:
            return super()._contents(kind if kind in TYPES else "string", key)
        except redis.ResponseError as error:
            return {"value": Unsupported(str(error))}

    def _stream(self, key: bytes) -> dict[str, Any]:
        try:
            return super()._stream(key)
        except (redis.ResponseError, LookupError, TypeError, ValueError) as error:
            groups = Unsupported(f"XINFO STREAM FULL does not respond as in Redis: {error!r}")
        return {**stream_entries(self._ask("XRANGE", key, "-", "+")), "groups": groups}

    def _means_lacking(self, error: Exception) -> bool:
        return True
