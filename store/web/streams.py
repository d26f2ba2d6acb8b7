"""The HTTP requests for streams of events, by the methods of the client."""

from __future__ import annotations

from typing import Any, Final

import msgspec
import trio

from stormcellar.store.client import streams
from stormcellar.store.client.errors import WrongKind
from stormcellar.store.client.jsonform import event_json
from stormcellar.store.client.known_cluster import claim
from stormcellar.store.client.operations import Operations
from stormcellar.store.client.watches import WAIT_S
from stormcellar.store.core.data.scan import RESPONSE_BYTES_MAX
from stormcellar.store.core.data.streams import TOO_DEEP
from stormcellar.store.core.messages import BATCH_MAX, TIMEOUT_MS_MAX
from stormcellar.store.web.messages import LINES, HttpReply, HttpRequest, Refusal, json_reply

VERSION_MAX: Final = 10**18
_APPEND: Final = frozenset({"expect_version", "timeout_ms"})
_READ: Final = frozenset({"after", "as_of_ms", "limit", "timeout_ms"})
_FOLLOW: Final = frozenset({"prefix", "limit", "wait_ms", "timeout_ms"})


async def reply(store: Operations, request: HttpRequest, stream: str) -> HttpReply:
    """`stream` is empty in a request for the new events of several."""
    try:
        if not stream:
            return await _follow(store, request)
        return await (_append if request.method == "POST" else _read)(store, request, stream)
    except (ValueError, WrongKind) as error:
        raise Refusal(400, str(error)) from None
    except RecursionError:
        raise Refusal(400, TOO_DEEP) from None


async def _append(store: Operations, request: HttpRequest, stream: str) -> HttpReply:
    parameters = request.parameters(_APPEND)
    if not isinstance(request.json(), dict):
        raise ValueError('an event is {"type": "paid", "data": any JSON value, "id": "optional"}')
    event = msgspec.json.decode(request.body, type=dict[str, msgspec.Raw])  # keeps the digits of numbers
    expected = parameters.number("expect_version", -1, 0, VERSION_MAX)
    version = await streams.append_json(
        store, stream, event, None if expected < 0 else expected, parameters.timeout_s
    )
    return json_reply(200, {"version": version})


async def _read(store: Operations, request: HttpRequest, stream: str) -> HttpReply:
    parameters = request.parameters(_READ)
    after = parameters.number("after", 0, 0, VERSION_MAX)
    as_of_ms = parameters.number("as_of_ms", VERSION_MAX, 0, VERSION_MAX)
    limit = parameters.number("limit", BATCH_MAX, 1, BATCH_MAX)
    found: list[Any] = []
    data_bytes = 0
    async for event in streams.read(store, stream, after, parameters.timeout_s, raw=True):
        if event.time_ms > as_of_ms:
            break
        if len(found) == limit or data_bytes >= RESPONSE_BYTES_MAX:
            return _lines([*found, {"more": True}])
        data_bytes += len(event.data)
        found.append(event)
    return _lines([*found, {"more": False}])


async def _follow(store: Operations, request: HttpRequest) -> HttpReply:
    """Waits for an event if there is none after the position in the body."""
    if request.method != "POST":
        raise ValueError("name a stream, as /streams/account/7")
    parameters, position = request.parameters(_FOLLOW), request.json()
    if not isinstance(position, dict) or not all(type(version) is int for version in position.values()):
        raise ValueError('a position has the versions of streams, as {"account/7": 3}; {} at first')
    claim(position, store.known_cluster)
    prefix = parameters.text("prefix")
    limit = parameters.number("limit", BATCH_MAX, 1, BATCH_MAX)
    deadline = trio.current_time() + parameters.number("wait_ms", 0, 0, TIMEOUT_MS_MAX) / 1000
    found: list[Any] = []
    data_bytes = 0
    changed = streams.ChangedStreams(store, prefix, parameters.timeout_s)
    latest = (
        changed.look()
        if "wait_ms" in parameters
        else streams.latest_events(store, prefix, parameters.timeout_s)
    )
    while True:
        async for stream, value in latest:
            after = position.get(stream, 0)
            async for event in streams.events_after(
                store, stream, value, after, parameters.timeout_s, raw=True
            ):
                found.append({"stream": stream, **event_json(event)})
                position[stream] = event.version
                data_bytes += len(event.data)
                if len(found) == limit or data_bytes >= RESPONSE_BYTES_MAX:
                    return _lines([*found, {"position": position}])
        if found or trio.current_time() >= deadline:
            return _lines([*found, {"position": position}])
        latest = changed.look(min(deadline - trio.current_time(), WAIT_S))


def _lines(documents: list[Any]) -> HttpReply:
    return HttpReply(200, LINES, msgspec.json.Encoder().encode_lines(documents))
