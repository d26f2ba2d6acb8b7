"""Reads a protocol that we do not know. All writes up to a response are one request, and the first write of
the server is that response."""

from __future__ import annotations

import re
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.wire import Content, Wire

KEPT_BYTES: Final = 2_000
_VERB: Final = re.compile(rb"(?:[A-Z]{2,12}|ehlo|helo|mail|rcpt|data|rset|noop|quit)\b")
_SMTP_CHATTER: Final = re.compile(
    rb"(?:ehlo|helo|auth|mail from:|(?:starttls|data|rset|noop|quit)\r\n)", re.I
)
"""All that leaves only the recipients and the text of a mail."""
_LOGIN: Final = re.compile(r"^((?:AUTH|PASS|LOGIN) ).*", re.IGNORECASE | re.MULTILINE)


class Writes(Content):
    def __init__(self, is_password: bool) -> None:
        self.is_password = is_password
        self.beginning = b""
        self.size = 0
        self.response = b""
        self.response_size = 0

    @property
    def text(self) -> str:
        return passwords.MASK if self.is_password else shown(self.beginning, self.size)

    @property
    def shape(self) -> str:
        verb = _VERB.match(self.beginning)
        return f"{verb[0].decode().upper()} ?" if verb and not self.is_password else "?"

    @property
    def is_chatter(self) -> bool:
        return self.is_password or _SMTP_CHATTER.match(self.beginning) is not None

    @property
    def result(self) -> str:
        return shown(self.response, self.response_size) if self.response else ""


class OtherWire(Wire):
    protocol = "other"

    def __init__(self) -> None:
        self._open: Writes | None = None
        self._asks_password = False

    def request(self, data: bytes) -> list[Content]:
        writes = self._open = self._open or Writes(self._asks_password)
        writes.beginning += data[: KEPT_BYTES - len(writes.beginning)]
        writes.size += len(data)
        return [writes]

    def response(self, data: bytes) -> list[Content]:
        writes, self._open = self._open, None
        self._asks_password = data.startswith(b"334 ")  # as in SMTP's AUTH LOGIN
        if writes is None:
            return []
        writes.response, writes.response_size = data[:KEPT_BYTES], len(data)
        return [writes]


def shown(beginning: bytes, size: int) -> str:
    """Text as it is, and other data by their size."""
    text = beginning.decode(errors="replace").strip()
    if not text or "\ufffd" in text[:-1] or not "".join(text.split()).isprintable():
        return "1 byte" if size == 1 else f"{size} bytes"
    text = passwords.masked(_LOGIN.sub(rf"\1{passwords.MASK}", text))
    return text + (f" ... ({size} bytes)" if size > len(beginning) else "")
