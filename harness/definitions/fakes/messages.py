"""What a fake has received. Two messages are equal if the same was sent."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from email import message_from_bytes, policy
from email.message import EmailMessage
from typing import Any
from urllib.parse import parse_qsl, unquote


class Headers(Mapping[str, str]):
    """Headers by their names, in any case. The values of a repeated header are joined by commas."""

    def __init__(self, pairs: Iterable[tuple[str, str]]) -> None:
        self._values: dict[str, str] = {}
        for name, value in pairs:
            earlier = self._values.get(name.lower())
            self._values[name.lower()] = value if earlier is None else f"{earlier}, {value}"

    def __getitem__(self, name: str) -> str:
        return self._values[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return repr(self._values)


@dataclass(repr=False, slots=True)
class HttpRequest:
    """A request that a `Fake` has received. `target` is its path and query as they were sent. `status` is
    that of the fake's response, or None while there is none. The sender may never have got that response."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes
    status: int | None = field(default=None, compare=False)

    @property
    def path(self) -> str:
        return unquote(self.target.partition("?")[0])

    @property
    def query(self) -> dict[str, str]:
        """The parameters in the URL. A repeated one has its last value."""
        return dict(parse_qsl(self.target.partition("?")[2], keep_blank_values=True))

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    @property
    def form(self) -> dict[str, str]:
        """The fields of a URL-encoded body. A repeated one has its last value."""
        return dict(parse_qsl(self.text, keep_blank_values=True))

    def json(self) -> Any:
        return json.loads(self.body)

    def __repr__(self) -> str:
        return f"<{self.method} {self.target}{f' {self.text:.60}' if self.body else ''}>"


@dataclass(frozen=True, repr=False, slots=True)
class Email:
    """A message that a `FakeSmtp` has accepted. `sender` and `recipients` are those of the envelope, so they
    include blind copies."""

    sender: str
    recipients: tuple[str, ...]
    data: bytes

    @property
    def message(self) -> EmailMessage:
        return message_from_bytes(self.data, EmailMessage, policy=policy.default)

    @property
    def subject(self) -> str:
        return str(self.message.get("Subject", ""))

    @property
    def text(self) -> str:
        """The plain text, or else the HTML."""
        body = self.message.get_body(("plain", "html"))
        return "" if body is None else str(body.get_content()).replace("\r\n", "\n")

    def __repr__(self) -> str:
        return f"<email to {', '.join(self.recipients)}: {self.subject}>"
