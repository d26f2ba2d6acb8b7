"""The services that nodes may use, with the API of Maelstrom's doc/services.md.

| service | promise |
|---|---|
| `lin-kv` | a linearizable key-value store |
| `seq-kv` | a sequentially consistent one: requests that change nothing may see a past state |
| `lww-kv` | an eventually consistent one: replicas that lose concurrent writes |
| `lin-tso` | increasing timestamps, each used once |

Keys and values are any JSON. They are kept and compared in their encoded form, as Python takes 1 for True.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, Protocol

import msgspec

from stormcellar.harness.simulator.maelstrom.messages import MISMATCH, NO_KEY, Body

PAST_STATES: Final = 32
REPLICAS: Final = 2
NOT_SUPPORTED: Final = 10

_encoded: Final = msgspec.json.Encoder(order="sorted").encode


class Service(Protocol):
    def handle(self, client: str, body: Body) -> Body:
        """The answer to a request of `client`, without `in_reply_to`."""


def services(random_of: Callable[[str], random.Random]) -> dict[str, Service]:
    """By name. `random_of`: the random numbers for a name."""
    return {
        "lin-kv": LinearizableKv(),
        "seq-kv": SequentialKv(random_of("seq-kv")),
        "lww-kv": LastWriteWinsKv(random_of("lww-kv")),
        "lin-tso": Timestamps(),
    }


def _answer(body: Body, held: bytes | None) -> tuple[Body, bytes | None]:
    """The answer to a request for a key with the value `held`, and the value to write, if any."""
    match body.get("type"):
        case "read" if held is not None:
            return {"type": "read_ok", "value": msgspec.Raw(held)}, None
        case "write":
            return {"type": "write_ok"}, _encoded(body.get("value"))
        case "cas" if held is None and body.get("create_if_not_exists"):
            return {"type": "cas_ok"}, _encoded(body.get("to"))
        case "cas" if held is not None and held == _encoded(body.get("from")):
            return {"type": "cas_ok"}, _encoded(body.get("to"))
        case "cas" if held is not None:
            expected = _encoded(body.get("from")).decode()
            return _error(MISMATCH, f"the value is {held.decode()}, not {expected}"), None
        case "read" | "cas":
            return _error(NO_KEY, "the key does not exist"), None
    return _unsupported(body, "read, write and cas")


def _unsupported(body: Body, supported: str) -> tuple[Body, None]:
    return _error(NOT_SUPPORTED, f"there is no {body.get('type')!r}, only {supported}"), None


def _error(code: int, text: str) -> Body:
    return {"type": "error", "code": code, "text": text}


def _key(body: Body) -> bytes:
    return _encoded(body.get("key"))


class LinearizableKv:
    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}

    def handle(self, client: str, body: Body) -> Body:
        answer, new = _answer(body, self._values.get(_key(body)))
        if new is not None:
            self._values[_key(body)] = new
        return answer


class SequentialKv:
    """Keeps the last states. A request is tried on a random one that is not older than what its client has
    seen. If it would change that state it is carried out on the newest one instead."""

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self._states: deque[Mapping[bytes, bytes]] = deque([{}], PAST_STATES)
        self._newest = 0
        """The number of the newest state, counted from 0."""
        self._seen: dict[str, int] = {}

    def handle(self, client: str, body: Body) -> Body:
        key = _key(body)
        oldest = self._newest - len(self._states) + 1
        number = self._random.randint(max(oldest, self._seen.get(client, 0)), self._newest)
        held = self._states[number - oldest].get(key)
        answer, new = _answer(body, held)
        if new is not None and new != held:
            newest = self._states[-1]
            answer, new = _answer(body, newest.get(key))
            if new is not None:
                self._states.append({**newest, key: new})
                self._newest += 1
            number = self._newest
        self._seen[client] = number
        return answer


class LastWriteWinsKv:
    """Each request goes to a random replica. Before it, one replica copies the newer values of another.
    Writes have Lamport timestamps."""

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self._clocks = [0] * REPLICAS
        self._replicas: list[dict[bytes, tuple[int, bytes]]] = [{} for _ in range(REPLICAS)]

    def handle(self, client: str, body: Body) -> Body:
        source, target, asked = (self._random.randrange(REPLICAS) for _ in range(3))
        self._clocks[target] = max(self._clocks[source], self._clocks[target])
        replica = self._replicas[target]
        for key, written in self._replicas[source].items():
            if key not in replica or written[0] > replica[key][0]:
                replica[key] = written
        held = self._replicas[asked].get(_key(body))
        answer, new = _answer(body, None if held is None else held[1])
        if new is not None:
            self._replicas[asked][_key(body)] = (self._clocks[asked], new)
            self._clocks[asked] += 1
        return answer


class Timestamps:
    def __init__(self) -> None:
        self._next = 0

    def handle(self, client: str, body: Body) -> Body:
        if body.get("type") != "ts":
            return _unsupported(body, "ts")[0]
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}
