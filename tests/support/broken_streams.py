"""Stores with one defect each in their streams."""

from __future__ import annotations

from typing import Any

import msgspec

from stormcellar.harness.bundled_store.calls import StoreCalls
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Session
from stormcellar.store.core.data import streams
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.gossip.clocks import Clocks
from stormcellar.store.core.messages import Body, Failed, Response, Transact
from stormcellar.store.core.transactions import accesses

CLIENTS = 10


def skip_after_reconnect(monkeypatch: Any) -> None:
    """Connections keep the positions of subscriptions. After a failure, a new one begins with the events that
    are appended from then on."""
    connections: dict[StoreCalls, dict[str | None, int]] = {}
    sound = StoreCalls.call

    async def call(self: StoreCalls, call: Call, timeout_s: float) -> Any:
        positions = connections.setdefault(self, {})
        if call.method != "follow" or list(connections).index(self) < CLIENTS:
            return await sound(self, call, timeout_s)
        is_new, after = call.key not in positions, positions.get(call.key, 0)
        events = await sound(self, call._replace(arguments=(after,)), timeout_s)
        positions[call.key] = events[-1][0] if events else after
        return [] if is_new else events

    monkeypatch.setattr(StoreCalls, "call", call)


class AppendsTwice(SimCluster):
    """Ignores the expected version, so that a repeated append happens again."""

    async def connect(self, node: str) -> Any:
        return _Unconditional(await super().connect(node))


class _Wrapper:
    """A `Session`."""

    def __init__(self, sound: Session) -> None:
        self.sound = sound

    async def request(self, body: Body, timeout_s: float) -> Response:
        return await self.sound.request(body, timeout_s)

    async def close(self) -> None:
        await self.sound.close()


class _Unconditional(_Wrapper):
    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Transact):
            body = Transact(tuple([step for step in body.accesses if step.verb != "version"]), body.commit)
        return await super().request(body, timeout_s)


class CommitsPositionFirst(SimCluster):
    """Writes the position of a read model in a transaction of its own, before the model."""

    async def connect(self, node: str) -> Any:
        return _PositionFirst(await super().connect(node))


class _PositionFirst(_Wrapper):
    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Transact) and any(step.verb == "write" for step in body.accesses):
            first = tuple([step for step in body.accesses if step.key.startswith("position-")])
            rest = tuple([step for step in body.accesses if step not in first])
            response = await super().request(Transact(first, body.commit), timeout_s)
            if isinstance(response, Failed):
                return response
            body = Transact(rest, body.commit)
        return await super().request(body, timeout_s)


def stamp_by_own_clock(monkeypatch: Any) -> None:
    """Events get the time of the node that appends them, whatever the time of the event before."""

    def appended(value: bytes | None, line: bytes) -> tuple[bytes, int]:
        longer, version = streams.appended(value, line)
        event = msgspec.structs.replace(msgspec.json.decode(line, type=Event), version=version)
        return longer[: longer.rfind(b"\n", 0, -1) + 1] + msgspec.json.encode(event) + b"\n", version

    monkeypatch.setattr(accesses, "appended", appended)
    monkeypatch.setattr(Clocks, "for_events", lambda clocks: clocks._node.wall)
