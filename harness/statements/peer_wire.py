"""Names and shows a message between nodes without knowing their protocol: by its path, its `type` field or
its first word."""

from __future__ import annotations

import json
import pickletools
import re
import zlib
from contextlib import suppress
from functools import cached_property
from typing import Final

import msgspec

from stormcellar.harness.statements.node_steps import REPLY, Payload
from stormcellar.harness.statements.other_wire import KEPT_BYTES, shown

UNNAMED: Final = "message"
LENGTH_BYTES: Final = (0, 4, 8, 2)
"""The usual sizes of the length before a message."""
_REQUEST: Final = re.compile(r"([A-Z]+) (/[^ ?]*)\S* HTTP/1")
_HEADERS: Final = re.compile(rb"([^\r]*HTTP/1\.\d[^\r]*)\r\n(?:[^\r]+\r\n)*(?:\r\n|[^\r]*\Z)")
_TYPE_FIELDS: Final = [
    re.compile(rf"""["']{field}["']:? ?["']?([A-Za-z][\w.-]*|\d{{1,2}}\b)""")
    for field in ("_?(?:msg_?|message_?)?[tT]ype", "(?:method|procedure|rpc|kind|op|cmd|action)")
]
_FIRST_WORD: Final = re.compile(r"""(?:\[["']|\+)?([A-Za-z][A-Za-z_-]+)\b""")


class Written(Payload):
    """One write of a program. `request` is the last one in the other direction, if the writer has accepted
    the connection. `head` is the first write of the HTTP request that this one continues."""

    def __init__(
        self, data: bytes, call: object = None, request: Written | None = None, head: Written | None = None
    ) -> None:
        self._data, self._size = data[:KEPT_BYTES], len(data)
        self._request, self._head = request, head
        self.call = call

    @cached_property
    def text(self) -> str:
        readable = _readable(self._data)
        if readable is None:
            return shown(self._data, self._size)
        return shown(readable, len(readable)) + (" ..." if self._size > KEPT_BYTES else "")

    @cached_property
    def _type(self) -> str:
        return next((found[1] for field in _TYPE_FIELDS if (found := field.search(self.text))), "")

    @property
    def is_reply(self) -> bool:  # type: ignore[override]
        """Peers may both send requests over one connection, so a message with a type stands for itself."""
        return self._request is not None and not self._type

    @cached_property
    def name(self) -> str:
        if self._request is not None and self.is_reply:
            return self._request.name + REPLY
        if request := _REQUEST.match((self._head or self).text):
            path = re.sub(r"/(?!v\d\b)[^/]*\d[^/]*", "/N", request[2])
            return as_name(f"{request[1]}{path} {self._type}")
        if self._type.isdigit():
            return as_name(f"type-{self._type}")
        word = _FIRST_WORD.match(self.text)
        return as_name(self._type or (word[1] if word else ""))


def as_name(text: str) -> str:
    """Keeps only the characters that `--faults` allows."""
    return re.sub(r"[^A-Za-z0-9./_]+", "-", text).strip("-")[:60] or UNNAMED


def _readable(data: bytes) -> bytes | None:
    """The text of HTTP without its headers, of Redis' protocol, or of JSON, a pickle or MessagePack, which
    may be compressed."""
    if headers := _HEADERS.match(data):
        body = data[headers.end() :]
        return headers[1] + b" " + (shown(body, len(body)).encode() if body else b"")
    if re.match(rb"[*$]\d+\r\n", data):
        return b" ".join(re.sub(rb"(?m)^[*$]\d+\r\n", b"", data).split())
    for start in LENGTH_BYTES:
        body = data[start:]
        with suppress(zlib.error):
            body = zlib.decompressobj().decompress(body, KEPT_BYTES)
        if body.startswith(b'{"') and not (start and data[:start].decode("latin-1").isprintable()):
            return body
        if re.match(b"\x80[\x02-\x05]", body):
            return _pickled_values(body)
        with suppress(msgspec.DecodeError, TypeError, ValueError, RecursionError):
            if isinstance(value := msgspec.msgpack.decode(body), dict | list) and value:
                return json.dumps(value, default=repr).encode()
    return None


def _pickled_values(data: bytes) -> bytes:
    """Only lists the values, because loading a pickle would run its code."""
    values = []
    with suppress(ValueError):
        for code, value, _ in pickletools.genops(data):
            if code.name in ("NEWTRUE", "NEWFALSE", "NONE"):
                values.append(code.name.removeprefix("NEW").title())
            elif value is not None and not code.name.endswith(("PUT", "GET", "PROTO", "FRAME")):
                values.append(ascii(value))
    return " ".join(values).encode()
