"""HTTP requests and replies as values, and the parameters of requests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import unquote_to_bytes

import msgspec

from stormcellar.store.client.jsonform import failure_json, parse_json
from stormcellar.store.client.operations import TIMEOUT_S
from stormcellar.store.core.messages import TIMEOUT_MS_MAX

JSON: Final = "application/json"
LINES: Final = "application/x-ndjson"


class Parameters(dict[str, bytes]):
    """The parameters of a request."""

    def text(self, name: str) -> str:
        return text_of(self.get(name, b""), name)

    def number(self, name: str, default: int, least: int, most: int) -> int:
        raw = self.get(name)
        if raw is None:
            return default
        if not (raw.isdigit() and len(raw) < 20 and least <= int(raw) <= most):
            raise Refusal(400, f"{name} is a whole number from {least} to {most}")
        return int(raw)

    @property
    def timeout_s(self) -> float:
        return self.number("timeout_ms", int(TIMEOUT_S * 1000), 1, TIMEOUT_MS_MAX) / 1000


class HttpRequest(NamedTuple):
    """`path` and `query` as received; header names in lower case."""

    method: str
    path: bytes
    query: bytes
    headers: Mapping[str, str]
    body: bytes

    def parameters(self, allowed: frozenset[str]) -> Parameters:
        """Each is allowed once. "+" is a space, as in HTML forms."""
        found = Parameters()
        for part in filter(None, self.query.replace(b"+", b" ").split(b"&")):
            raw_name, _, value = part.partition(b"=")
            name = unquote_to_bytes(raw_name).decode(errors="replace")
            if name not in allowed:
                raise Refusal(400, f"parameter {name[:40]!r} is not one of {', '.join(sorted(allowed))}")
            if name in found:
                raise Refusal(400, f"parameter {name!r} is there twice")
            found[name] = unquote_to_bytes(value)
        return found

    @property
    def may_wait(self) -> bool:
        """Whether it has the parameter `wait_ms`, with more than 0."""
        parts = [unquote_to_bytes(part).partition(b"=") for part in self.query.split(b"&")]
        return any(name == b"wait_ms" and value.strip(b"0") for name, _, value in parts)

    def json(self) -> Any:
        """The body."""
        if self.headers.get("content-type", "").partition(";")[0].strip().lower() != JSON:
            raise Refusal(415, f"a POST needs content-type {JSON}")
        try:
            return parse_json(self.body)
        except ValueError as error:
            raise Refusal(400, f"the body is {error}") from None


class HttpReply(NamedTuple):
    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


class Refusal(Exception):
    """A request that is not passed to the node."""

    def __init__(
        self, status: int, text: str, headers: tuple[tuple[str, str], ...] = (), code: str = "bad-request"
    ) -> None:
        super().__init__(text)
        self.reply = json_reply(status, failure_json(code, text, True), headers)


def json_reply(
    status: int, content: Mapping[str, Any], headers: tuple[tuple[str, str], ...] = ()
) -> HttpReply:
    return HttpReply(status, JSON, msgspec.json.encode(content), headers)


def text_of(raw: bytes, what: str) -> str:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise Refusal(400, f"{what} is not UTF-8") from None
