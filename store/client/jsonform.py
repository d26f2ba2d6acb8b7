"""The content of keys as JSON, for the command line and HTTP.

A value is a string if it is valid UTF-8, and {"base64": ...} otherwise.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable, Mapping
from typing import Any, Final, TypeAlias, assert_never

import msgspec

from stormcellar.store.client.watches import Entry
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.messages import (
    DEFINITE,
    Access,
    Failed,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    ReadResponse,
    Verb,
)

Json: TypeAlias = Any

VERBS: Final[Mapping[str, tuple[Verb, bool]]] = {
    "read": ("read", False),
    "write": ("write", True),
    "append": ("append", True),
    "delete": ("write", False),
    "expect": ("expect", True),
    "absent": ("expect", False),
    "event": ("event", True),
    "version": ("version", True),
    "revision": ("revision", True),
    "stat": ("stat", False),
    "ttl": ("ttl", True),
    "incr": ("incr", True),
}
"""The words for the steps of a transaction: the verb of the `Access`, and whether a value follows the key."""
STEPS: Final = ", ".join([f"{word} KEY{' VALUE' * has_value}" for word, (_, has_value) in VERBS.items()])


def value_json(value: bytes) -> str | dict[str, str]:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(value).decode()}


def value_of(given: Json) -> bytes:
    """The bytes of a JSON value; raises `ValueError`."""
    match given:
        case str():
            return given.encode(errors="strict")
        case {"base64": str(text)} if len(given) == 1:
            return context_of(text)
    raise ValueError('a value is a string, or {"base64": "..."}')


def parse_json(data: bytes) -> Json:
    """Raises `ValueError`."""
    try:
        return msgspec.json.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"not JSON: {error}") from None


def event_json(event: Event) -> dict[str, Json]:
    """The fields of an event, whose data may be `Raw`."""
    fields = {"version": event.version, "time_ms": event.time_ms, "type": event.type, "data": event.data}
    return fields | ({"id": event.id} if event.id else {})


def entry_json(entry: Entry) -> dict[str, Json]:
    fields = {"key": entry.key, "value": None if entry.value is None else value_json(entry.value)}
    expiry = {"expires_ms": entry.expires_ms} if entry.expires_ms else {}
    return {**fields, "revision": entry.revision, **expiry}


def context_json(context: bytes) -> str:
    return b64encode(context).decode()


def context_of(text: str) -> bytes:
    """Raises `ValueError`."""
    try:
        return b64decode(text, validate=True)
    except (Base64Error, ValueError):
        raise ValueError(f"{text[:40]!r} is not base64") from None


def failure_json(code: str, text: str, definite: bool) -> dict[str, Json]:
    return {"error": text or code, "code": code, "definite": definite}


def not_serving_reason(status: Mapping[str, Any]) -> str:
    """The reason why a node with this status does not serve; empty if it does."""
    if status.get("standing") in ("rolled-back", "empty", "lost") or "damage" in status:
        return str(status["why_not"])
    if rivalry := status.get("rivalry"):
        return str(rivalry)
    if "epoch" not in status:
        return "it knows no layout yet"
    if not status.get("serves", True):
        return "it owns no keys, or does not serve yet"
    if status.get("awaits_admission"):
        return "it has a new address, and no peer has admitted it there yet"
    if status.get("awaits_load"):
        return "it waits for 'kv load' to finish"
    return ""


def read_json(response: ReadResponse) -> dict[str, Json]:
    """The content of a key; the field names show its kind."""
    match response:
        case Found(_, value):
            return {"value": None if value is None else value_json(value)}
        case FoundSiblings(_, values, context):
            return {"values": [value_json(value) for value in values], "context": context_json(context)}
        case FoundCount(_, count):
            return {"count": count}
        case FoundElements(_, elements):
            return {"elements": [value_json(element) for element in elements]}
        case FoundFields(_, fields):
            return {"fields": {name: value_json(value) for name, value in fields.items()}}
        case Failed(_, code, text):
            return failure_json(code, text, DEFINITE.get(code, False))
    assert_never(response)


def read_of(content: Json) -> ReadResponse:
    """The inverse of `read_json` for keys that could be read; raises `ValueError`."""
    match content:
        case {"value": value}:
            return Found(0, value_of(value))
        case {"values": [*values]}:
            return FoundSiblings(0, tuple(map(value_of, values)), b"")
        case {"count": int(count)}:
            return FoundCount(0, count)
        case {"elements": [*elements]}:
            return FoundElements(0, tuple(map(value_of, elements)))
        case {"fields": dict(fields)}:
            return FoundFields(0, {name: value_of(value) for name, value in fields.items()})
    raise ValueError("a key has one of value, values, count, elements and fields")


def accesses_of(given: Json) -> tuple[Access, ...]:
    """The accesses of a transaction like [["read", "a"], ["write", "b", "5"]]; raises `ValueError`."""
    if not isinstance(given, list):
        raise ValueError('a transaction is an array of steps, as [["read", "a"], ["write", "b", "5"]]')
    return tuple([_access_of(at, step) for at, step in enumerate(given, 1)])


def _access_of(at: int, step: Json) -> Access:
    match step:
        case [str(word), str(key), *values] if word in VERBS and len(values) == VERBS[word][1]:
            if word in ("revision", "ttl", "incr") and type(values[0]) is int:
                values = [str(values[0])]
            try:
                return Access(VERBS[word][0], key, value_of(values[0]) if values else None)
            except ValueError as error:
                raise ValueError(f"step {at}: {error}") from None
    raise ValueError(f"step {at} is not an array of one of: {STEPS}")


def values_json(values: Iterable[bytes | None]) -> list[Json]:
    """The values that a transaction read."""
    return [None if value is None else value_json(value) for value in values]
