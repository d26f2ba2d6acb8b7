"""A journey's HTTP requests as values, which can be sent again."""

from __future__ import annotations

import http.client
import re
from contextlib import closing
from typing import Final, NamedTuple

from stormcellar.harness.systems.node import Node

TIMEOUT_S: Final = 20.0
OF_CONNECTION: Final = frozenset(
    {"connection", "keep-alive", "transfer-encoding", "content-length", "expect", "accept-encoding"}
)
"""The headers that are not passed on. Without the last one, responses are not compressed."""
_GENERATED: Final = re.compile(r"(?<=/)(?!v\d+(?:/|$))[^/]*\d[^/]*")

Headers = tuple[tuple[str, str], ...]


class Response(NamedTuple):
    status: int
    headers: Headers
    body: bytes


class Request(NamedTuple):
    method: str
    target: str
    headers: Headers
    body: bytes

    @property
    def title(self) -> str:
        return f"{self.method} {self.target}"

    @property
    def shape(self) -> str:
        """The method and the path without ids, such as `POST /orders/?`. It is the same in every run."""
        return f"{self.method} {_GENERATED.sub('?', self.target.partition('?')[0])}"

    def send(self, node: Node) -> Response:
        """Uses a connection of its own. Raises OSError."""
        try:
            with closing(http.client.HTTPConnection(node.host, node.port, TIMEOUT_S)) as connection:
                connection.putrequest(self.method, self.target, skip_host=True, skip_accept_encoding=True)
                for name, value in self.headers:
                    connection.putheader(name, value)
                if self.body or self.method not in ("GET", "HEAD"):
                    connection.putheader("Content-Length", str(len(self.body)))
                connection.endheaders(self.body)
                response = connection.getresponse()
                return Response(response.status, tuple(response.getheaders()), response.read())
        except http.client.HTTPException as error:
            raise ConnectionError(f"the response was cut off or garbled ({error!r})") from None
