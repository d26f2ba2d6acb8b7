"""Reads the requests and their responses from HTTP/1.1. RFC 9112, section 6.3, says where a body ends."""

from __future__ import annotations

import re
from collections import deque
from functools import cached_property
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.wire import Content, Wire

STARTUP: Final = re.compile(rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) [!-~]")
BODY_MAX_BYTES: Final = 2_000
_LENGTH: Final = re.compile(rb"\ncontent-length:[ \t]*(\d+)", re.IGNORECASE)
_CHUNKED: Final = re.compile(rb"\ntransfer-encoding:[^\n]*chunked", re.IGNORECASE)
_IDEMPOTENCY: Final = re.compile(rb"\n([\w-]*idempotency[\w-]*:[^\r\n]*)", re.IGNORECASE)
_VALUE_IN_PATH: Final = re.compile(r"(?<=/)(?!v\d+(?:/|$))[^/]*[\d@%][^/]*")
_UNTIL_CLOSED: Final = 1 << 62


class Message:
    """A request or a response, of whose body only the beginning is kept."""

    def __init__(self, head: bytes, length: int) -> None:
        """`length` is that of the body if no header gives it."""
        self.head = head
        self.is_chunked = length >= 0 and _CHUNKED.search(head) is not None
        stated = _LENGTH.search(head)
        self.missing = 0 if length < 0 or self.is_chunked else int(stated[1]) if stated else length
        self._body = bytearray()
        self._size = 0
        self._is_in_trailer = False

    @property
    def first_line(self) -> list[str]:
        return [*self.head.partition(b"\r\n")[0].decode(errors="backslashreplace").split(" ", 2), "", ""]

    @property
    def body(self) -> str:
        text = self._body.decode(errors="replace")
        if "\ufffd" in text[:-1] or not "".join(text.split()).isprintable():
            return f"({self._size} bytes)"
        return text + (f" ... ({self._size} bytes)" if self._size > len(self._body) else "")

    def read(self, buffer: bytearray) -> bool:
        """Takes its body out of the buffer, and returns whether that is complete."""
        while True:
            size = min(self.missing, len(buffer))
            self._body += buffer[: min(size, BODY_MAX_BYTES - len(self._body))]
            self._size, self.missing = self._size + size, self.missing - size
            del buffer[:size]
            if self.missing or not self.is_chunked:
                return not self.missing
            if (end := buffer.find(b"\r\n")) < 0:
                return False
            line = bytes(buffer[:end])
            del buffer[: end + 2]
            if self._is_in_trailer:
                self.is_chunked = bool(line)
            elif line:  # an empty one ends the chunk before
                self.missing = abs(int(line.partition(b";")[0], 16))
                self._is_in_trailer = not self.missing


class Call(Content):
    def __init__(self, request: Message) -> None:
        self.request = request
        self.response: Message | None = None
        self.is_sent = False

    @property
    def text(self) -> str:
        """Of the headers it has only the idempotency key, because that decides what a retry does."""
        keys = [
            f"({key.decode(errors='backslashreplace')})" for key in _IDEMPOTENCY.findall(self.request.head)
        ]
        return passwords.masked(" ".join([*self.request.first_line[:2], *keys, self.request.body]).rstrip())

    @cached_property
    def shape(self) -> str:
        method, target, *_ = self.request.first_line
        return f"{method} {_VALUE_IN_PATH.sub('?', target.partition('?')[0])}"

    @property
    def result(self) -> str:
        if self.response is None:
            return ""
        return passwords.masked(" ".join(filter(None, [*self.response.first_line[1:3], self.response.body])))

    @property
    def is_empty(self) -> bool:
        return self.response is not None and self.response.first_line[1] == "204"


class HttpWire(Wire):
    protocol = "http"

    def __init__(self) -> None:
        self._requests = bytearray()
        self._responses = bytearray()
        self._sending: Call | None = None
        self._awaited: deque[Call] = deque()
        self._is_upgraded = False

    def request(self, data: bytes) -> list[Content]:
        if self._is_upgraded:
            raise ValueError("the connection has switched to another protocol")
        self._requests += data
        calls: list[Content] = []
        while self._requests:
            if self._sending is None:
                if (head := _head(self._requests)) is None:
                    break
                self._sending = Call(Message(head, 0))
                self._awaited.append(self._sending)
            calls.append(self._sending)
            if not self._sending.request.read(self._requests):
                break
            self._sending.is_sent, self._sending = True, None
        return calls

    def response(self, data: bytes) -> list[Content]:
        self._responses += data if self._awaited else b""
        answered: list[Content] = []
        while (
            self._awaited
            and (response := self._response(self._awaited[0]))
            and response.read(self._responses)
        ):
            answered.append(self._awaited.popleft())
        return answered

    def _response(self, call: Call) -> Message | None:
        """The response to a call, once its head is there."""
        while call.response is None and (head := _head(self._responses)) is not None:
            status = int(head[9:12])
            self._is_upgraded = status == 101
            if status >= 200 or self._is_upgraded:
                has_body = status not in (101, 204, 304) and not call.request.head.startswith(b"HEAD ")
                call.response = Message(head, _UNTIL_CLOSED if has_body else -1)
                call.error = str(status) if status >= 400 else ""
        return call.response

    def end(self) -> list[Content]:
        response = self._awaited[0].response if self._awaited else None
        return [self._awaited.popleft()] if response and response.missing > _UNTIL_CLOSED // 2 else []


def _head(buffer: bytearray) -> bytes | None:
    """Takes the first line and the headers out of the buffer, if they are complete."""
    if (end := buffer.find(b"\r\n\r\n")) < 0:
        return None
    head = bytes(buffer[:end])
    del buffer[: end + 4]
    return head
