"""What the readers of all protocols have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Literal

ProtocolName = Literal["sql", "mysql", "sqlite", "redis", "file", "http", "other"]


class Content(ABC):
    """What one request and its response say. The properties of the same names in `Step` describe the members.

    A search records millions of requests and reads few of them. So a reader only keeps the bytes, and decodes
    them when a property is used."""

    is_sent = True
    error = ""
    is_in_transaction = False

    @property
    @abstractmethod
    def text(self) -> str: ...

    @property
    @abstractmethod
    def shape(self) -> str: ...

    @property
    @abstractmethod
    def result(self) -> str: ...

    @property
    def is_chatter(self) -> bool:
        return False

    @property
    def place(self) -> tuple[str, int, str] | None:
        """The fields of its `Origin`, if the request itself names them."""
        return None

    @property
    def is_empty(self) -> bool:
        return False


class Wire(ABC):
    """Reads both directions of one connection. Its methods raise `ValueError` for bytes that do not follow
    its protocol."""

    protocol: ProtocolName

    @abstractmethod
    def request(self, data: bytes) -> list[Content]:
        """Takes the client's next bytes, and returns the requests that they begin or continue."""

    @abstractmethod
    def response(self, data: bytes) -> list[Content]:
        """Takes the server's next bytes, and returns the requests whose responses they complete."""

    def end(self) -> list[Content]:
        """Returns the requests whose responses are complete because the server sends no more."""
        return []
