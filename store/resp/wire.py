"""Parses requests and encodes responses (https://redis.io/docs/latest/develop/reference/protocol-spec/).

The parser is our own, because those of client libraries neither know inline commands nor let us refuse a
value before it is in memory.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from io import BytesIO
from typing import Final, TypeAlias

from stormcellar.store.core.messages import VALUE_BYTES_MAX
from stormcellar.store.resp.errors import CommandError, Refused, RespError

LINE_BYTES_MAX: Final = 16 << 10
WORDS_MAX: Final = 1_024
SKIPPED_MAX: Final = 512 << 20
"""Redis' own limit for a string. A larger length is taken for a broken connection."""

_WORD: Final = re.compile(
    rb"""([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?:\s+|\Z)""", re.DOTALL
)
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_CONTROLS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


class Null(Enum):
    ARRAY = "array"
    """RESP2 has a second null, with which EXEC reports a conflict."""


@dataclass(frozen=True, slots=True)
class Encoded:
    """A response that another node has encoded."""

    data: bytes


Words: TypeAlias = list[bytes]
Reply: TypeAlias = (
    "bytes | str | int | RespError | Null | Encoded | Sequence[Reply] | Mapping[bytes, Reply] | None"
)
"""A `str` is a status such as OK, and `bytes` are data."""


class ProtocolError(RespError):
    """The start of the next request cannot be found, so the connection has to end."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"ERR Protocol error: {reason}")


class Parser:
    """Calls `reserve` with the length of each word before it keeps that word. If that raises `Refused`, or a
    limit is exceeded, `next` returns the refusal at once, and the rest of the request is skipped. Closing the
    connection instead would make clients send their earlier commands again."""

    def __init__(self, reserve: Callable[[int], None]) -> None:
        self._reserve = reserve
        self._buffer = bytearray()
        self._requests = self._parse()

    def feed(self, data: bytes) -> None:
        self._buffer += data

    @property
    def waiting_bytes(self) -> int:
        return len(self._buffer)

    def next(self) -> Words | Refused | None:
        """The next request, or None if that needs more data. Raises `ProtocolError`."""
        return next(self._requests)

    def _parse(self) -> Generator[Words | Refused | None, None, None]:
        while True:
            line = yield from self._line()
            if line.startswith(b"*"):
                yield from self._array(0 if line == b"*-1" else _length(line, "multibulk"))
            elif words := _inline(line):
                refusals = (self._refusal(len(words), len(word)) for word in words)
                yield next(filter(None, refusals), words)

    def _array(self, count: int) -> Generator[Words | Refused | None, None, None]:
        buffer, refusal = self._buffer, None
        words: Words = []
        for _ in range(count):
            line = yield from self._line()
            if not line.startswith(b"$"):
                raise ProtocolError(f"expected '$', got {line[:1].decode('latin-1')!r}")
            size = _length(line, "bulk")
            if refusal is None and (refusal := self._refusal(count, size)):
                words.clear()
                yield refusal
            while len(buffer) < size + 2:
                if refusal is not None:
                    skipped = min(size, len(buffer))
                    del buffer[:skipped]
                    size -= skipped
                yield None
            if not buffer.startswith(b"\r\n", size):
                raise ProtocolError("a string does not end where its length says")
            if refusal is None:
                words.append(bytes(buffer[:size]))
            del buffer[: size + 2]
        if words:
            yield words

    def _refusal(self, count: int, size: int) -> Refused | None:
        if count > WORDS_MAX:
            return Refused(f"UNSUPPORTED a command has at most {WORDS_MAX} words, not {count}")
        if size > VALUE_BYTES_MAX:
            return Refused(f"UNSUPPORTED a value has at most {VALUE_BYTES_MAX} bytes, not {size}")
        if count == 1 and size <= len(b"DISCARD"):
            return None  # a client that has sent EXEC or DISCARD relies on its transaction being over
        try:
            self._reserve(size)
        except Refused as refusal:
            return refusal
        return None

    def _line(self) -> Generator[None, None, bytes]:
        while (end := self._buffer.find(b"\n", 0, LINE_BYTES_MAX)) < 0:
            if len(self._buffer) >= LINE_BYTES_MAX:
                raise ProtocolError(f"too big inline request; a line has at most {LINE_BYTES_MAX} bytes")
            yield None
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.removesuffix(b"\r")


def _length(line: bytes, kind: str) -> int:
    digits = line[1:]
    if len(digits) > 10 or not digits.isdigit() or (length := int(digits)) > SKIPPED_MAX:
        raise ProtocolError(f"invalid {kind} length")
    return length


def _inline(line: bytes) -> Words:
    """The words of a command as people type it, such as `SET greeting "good day"`."""
    line, at, words = line.strip(), 0, []
    while at < len(line):
        found = _WORD.match(line, at)
        if found is None:
            raise ProtocolError("unbalanced quotes in request")
        bare, escaped, literal = found.groups(b"")
        words.append(bare + _ESCAPE.sub(_unescaped, escaped) + literal.replace(b"\\'", b"'"))
        at = found.end()
    if words and (words[-1].startswith(b"HTTP/1.") or words[0].lower() == b"host:"):
        # Otherwise any web page could send commands to loopback, in the body of a request.
        raise ProtocolError("this port speaks the protocol of Redis, and not HTTP")
    return words


def _unescaped(found: re.Match[bytes]) -> bytes:
    escape = found[1]
    return bytes([int(escape[1:], 16)]) if len(escape) > 1 else _CONTROLS.get(escape, escape)


def encode(reply: Reply, protocol: int) -> bytes:
    if isinstance(reply, bytes):
        return b"$%d\r\n%b\r\n" % (len(reply), reply)
    if isinstance(reply, str):
        return b"+%b\r\n" % reply.encode()
    if reply is None:
        return b"$-1\r\n" if protocol == 2 else b"_\r\n"
    if isinstance(reply, int):
        return b":%d\r\n" % reply
    if isinstance(reply, Encoded):
        return reply.data
    if isinstance(reply, Null):
        return b"*-1\r\n" if protocol == 2 else b"_\r\n"
    if isinstance(reply, RespError):  # it may quote the client, whose line ends must not begin a response
        return b"-%b\r\n" % re.sub(rb"[\r\n]", b" ", str(reply).encode(errors="replace"))
    if isinstance(reply, Mapping):
        head = b"*%d\r\n" % (2 * len(reply)) if protocol == 2 else b"%%%d\r\n" % len(reply)
        return head + b"".join(
            [encode(key, protocol) + encode(value, protocol) for key, value in reply.items()]
        )
    return b"*%d\r\n" % len(reply) + b"".join([encode(item, protocol) for item in reply])


def decode(stream: BytesIO) -> Reply:
    """Reads one whole response of RESP2, as a script's process sends it."""
    kind, line = stream.read(1), stream.readline().removesuffix(b"\r\n")
    if kind in (b"+", b"-"):
        text = line.decode(errors="replace")
        return text if kind == b"+" else CommandError(text)
    number = int(line)
    if kind == b":":
        return number
    if number < 0:
        return None
    return stream.read(number + 2)[:-2] if kind == b"$" else [decode(stream) for _ in range(number)]


def data_bytes(reply: Reply) -> int:
    if isinstance(reply, list):
        return sum(map(data_bytes, reply))
    return len(reply) if isinstance(reply, bytes) else 0
