"""Locks and semaphores.

The holder is in the operation's value, as in Jepsen's tests of Hazelcast's CP subsystem: the client itself
("n1", a number, a session id), or a map that names it (`{:client "n1"}`; other entries, such as fences, are
ignored). The invocation must name the client, too, because a crashed operation has no completion.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from stormcellar.checkers.models.model import ILLEGAL, Illegal, Map, Model, State, Value, show


class Mutex(Model):
    """A lock without owners: held or free."""

    name = "mutex"
    summary = "acquire and release of a lock"
    operations = frozenset({"acquire", "release"})
    initial = "free"

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if f == "acquire":
            return "held" if state == "free" else ILLEGAL
        return "free" if state == "held" else ILLEGAL

    def leaves(self, f: str, value: Value) -> State | Illegal:
        return "held" if f == "acquire" else "free"

    def needs(self, f: str, value: Value) -> State | Illegal:
        return "free" if f == "acquire" else "held"

    def not_judged(self, answered: Mapping[str, Sequence[Value]]) -> Iterator[str]:
        if any(not isinstance(holder(value), Map | None) for value in answered["release"]):
            yield "the clients that the releases name"

    def in_words(self, f: str, value: Value) -> str:
        return "acquired the lock" if f == "acquire" else "released the lock"


class _OwnedLock(Model):
    operations = frozenset({"acquire", "release"})
    initial: State = None

    def malformed(self, f: str, value: Value) -> str | None:
        if holder(value) is not None:
            return None
        return f"the value of an {f} names the client, as in {{:client n1}}, and is not {show(value)}"

    def in_words(self, f: str, value: Value) -> str:
        return f"{'acquired' if f == 'acquire' else 'released'} the lock as {show(holder(value))}"


class OwnerAwareMutex(_OwnedLock):
    """A lock that only its holder can release. The state is the holder, or None."""

    name = "owner-aware-mutex"
    summary = "acquire and release of a lock by the client that the value names"

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        client = holder(value)
        if f == "acquire":
            return client if state is None else ILLEGAL
        return None if state == client else ILLEGAL

    def leaves(self, f: str, value: Value) -> State | Illegal:
        return holder(value) if f == "acquire" else None

    def needs(self, f: str, value: Value) -> State | Illegal:
        return None if f == "acquire" else holder(value)


class Held(NamedTuple):
    """The holder of a reentrant lock, and its hold count."""

    client: Value
    times: int


class ReentrantMutex(_OwnedLock):
    """A lock that its holder can acquire again, up to `limit` times in all (None: unlimited), and must
    release as often. The state is None or Held."""

    name = "reentrant-mutex"
    summary = "acquire and release of a lock that its holder may acquire again; the value names the client"

    def __init__(self, limit: int | None = None) -> None:
        if limit is not None and limit < 1:
            raise ValueError(f"a lock can be held at least once, not {limit} times")
        self._limit = limit

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        client = holder(value)
        if state is None:
            return Held(client, 1) if f == "acquire" else ILLEGAL
        if state.client != client:
            return ILLEGAL
        times = state.times + (1 if f == "acquire" else -1)
        if self._limit is not None and times > self._limit:
            return ILLEGAL
        return Held(client, times) if times else None


class Semaphore(Model):
    """Permits, acquired and released one at a time. If the value names a client, it can release only its own
    permits; operations without a client share theirs. The state has the number of permits by client."""

    name = "semaphore"
    summary = "acquire and release of permits: one, or N with semaphore:N"
    operations = frozenset({"acquire", "release"})
    initial = ()

    def __init__(self, permits: int = 1) -> None:
        if permits < 1:
            raise ValueError(f"a semaphore has at least one permit, not {permits}")
        self._permits = permits

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        client = holder(value)
        held = dict(state)
        if f == "acquire":
            if sum(held.values()) >= self._permits:
                return ILLEGAL
            held[client] = held.get(client, 0) + 1
        elif client not in held:
            return ILLEGAL
        else:
            held[client] -= 1
        return tuple(
            sorted(
                ((client, times) for client, times in held.items() if times), key=lambda held: show(held[0])
            )
        )

    def in_words(self, f: str, value: Value) -> str:
        did = "took a permit" if f == "acquire" else "gave a permit back"
        return did if holder(value) is None else f"{did} as {show(holder(value))}"


def holder(value: Value) -> Value:
    """The client in a value: `n1`, or a map with the entry `client`."""
    if isinstance(value, Map):
        return value.get("client", value.get(":client", value))
    return value
