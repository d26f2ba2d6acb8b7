"""The requests of the store's own protocol for the shared keys."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from stormcellar.store.core.messages import (
    DEFINITE,
    Access,
    Body,
    Cas,
    Create,
    Created,
    Delete,
    Failed,
    Found,
    FoundCount,
    FoundMany,
    Get,
    Increment,
    MultiGet,
    NewKey,
    Put,
    Response,
    Scan,
    Scanned,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import MS
from tests.support.mixed.cluster import Conversation
from tests.support.mixed.serial import NUMBERS, Operation, Step
from tests.support.mixed.shared_keys import Revision, SharedKeys

LIN: Final = "linearizable"
STALE_MS: Final = 500


def outcome_of(response: Response | None) -> str:
    if isinstance(response, Failed) and DEFINITE[response.code]:
        assert response.code != "bad-request", response
        return "refuted" if response.code == "mismatch" else "failed"
    assert not (isinstance(response, Failed) and response.code == "internal"), response
    return "unknown" if response is None or isinstance(response, Failed) else "ok"


class NativeClient:
    """Sends one request to `node`, of one of the `kinds`. `two_phase` gets the operations whose outcome an
    operator may overrule."""

    def __init__(
        self,
        shared: SharedKeys,
        node: str,
        timeout_ms: int,
        kinds: Collection[str],
        two_phase: list[Operation],
    ) -> None:
        self._shared, self._node, self._timeout_ms = shared, node, timeout_ms
        self._may_expire, self._two_phase = "expiring" in kinds, two_phase
        self._rng = shared.cluster.rng

    def request(self, kind: str) -> Conversation:
        shared, key = self._shared, self._shared.any_key()
        makers: dict[str, Callable[[], Conversation]] = {
            "read": lambda: self.read(key),
            "put": lambda: self.put(key),
            "expiring": lambda: self.put(key, expires=True),
            "delete": lambda: self.delete(key),
            "add": lambda: self.add(key),
            "compare": lambda: self._compare(key),
            "create": self._create,
            "stale-read": lambda: self._read_stale(key),
            "listing": lambda: self._rng.choice((self._get_many, self._scan))(),
            "read-all": self.read_all,
            "write-all": self.write_all,
            "transaction": lambda: self._transact(shared.transaction(self._may_expire)),
            "two-phase": lambda: self._transact(shared.transaction(self._may_expire), "two-phase"),
            "revisions": lambda: self._swap_by_revision(key),
        }
        return makers[kind]()

    def _send(self, steps: list[Step], body: Body) -> Conversation:
        operation = self._shared.begin(f"{type(body).__name__} at {self._node}", steps)
        response = yield self._node, body, self._timeout_ms
        if isinstance(response, FoundCount):
            self._shared.end(operation, "ok", [b"%d" % response.count])
        else:
            self._shared.end(
                operation, outcome_of(response), [response.value] if isinstance(response, Found) else None
            )
        return operation, response

    # One key -----------------------------------------------------------------------------------------

    def read(self, key: str) -> Conversation:
        return self._send([Step("read", key)], Get(key, LIN))

    def delete(self, key: str) -> Conversation:
        return self._send([self._shared.delete(key)], Delete(key, LIN))

    def put(self, key: str, expires: bool = False) -> Conversation:
        step = self._shared.write(key, expires)
        return self._send([step], Put(step.key, step.value, LIN, step.ttl_nanos // MS))

    def add(self, key: str) -> Conversation:
        step = self._shared.add(key)
        if self._shared.values is NUMBERS:
            return self._send([step, Step("read", key)], Increment(key, int(step.value), LIN))
        return self._transact([step, Step("read", key)])

    def _compare(self, key: str) -> Conversation:
        old, new = self._shared.expect(key), self._shared.write(key)
        return self._send([old, new], Cas(key, old.value, new.value, LIN))

    def _read_stale(self, key: str) -> Conversation:
        """A node whose clock has stood still may take a value for younger than it is."""
        cluster = self._shared.cluster
        begin = cluster.moment()
        response = yield self._node, Get(key, LIN, STALE_MS), self._timeout_ms
        if isinstance(response, Found):
            assert response.age_ms <= STALE_MS, response
            oldest = begin - (response.age_ms + 1) * MS - cluster.lag[self._node]
            self._shared.note_read(f"stale Get at {self._node}", key, response.value, oldest)

    def _swap_by_revision(self, key: str) -> Conversation:
        """The value stands for its revision, because no other write has the same one."""
        reading, found = yield from self._send([Step("read", key)], Get(key, LIN, revisions=True))
        if not isinstance(found, Found):
            return
        self._shared.revisions.append(Revision(reading, key, found.revision, is_new=False))
        change = self._shared.write(key)
        operation = self._shared.begin(f"swap at {self._node}", [Step("expect", key, found.value), change])
        accesses = (
            Access("revision", key, b"%d" % found.revision),
            *self._accesses(change),
            Access("stat", key),
        )
        response = yield self._node, Transact(accesses), self._timeout_ms
        self._shared.end(operation, outcome_of(response))
        if isinstance(response, Transacted):
            self._shared.revisions.append(Revision(operation, key, int(response.values[-1]), is_new=True))

    # Several keys ------------------------------------------------------------------------------------

    def read_all(self) -> Conversation:
        return self._transact([Step("read", key) for key in self._shared.keys])

    def write_all(self) -> Conversation:
        return self._transact([self._shared.write(key) for key in self._shared.keys[:3]])

    def _transact(self, steps: list[Step], way: str = "consensus") -> Conversation:
        shared = self._shared
        accesses = [access for step in steps for access in self._accesses(step)]
        stamped = [step.key for step in steps if step.token and self._rng.random() < 0.5]
        accesses += [Access("stat", key) for key in stamped]
        at_once = way == "consensus" and self._rng.random() < 0.25
        operation = shared.begin(f"{way} transaction at {self._node}", steps)
        if way == "two-phase":
            self._two_phase.append(operation)
        response = yield self._node, Transact(tuple(accesses), way, at_once), self._timeout_ms
        if not isinstance(response, Transacted):
            shared.end(operation, outcome_of(response))
            return operation
        results = list(zip(accesses, response.values, strict=True))
        shared.end(operation, "ok", [value for access, value in results if access.verb == "read"])
        for access, value in results:
            if access.verb == "stat":
                shared.revisions.append(Revision(operation, access.key, int(value), is_new=True))
        return operation

    def _accesses(self, step: Step) -> Sequence[Access]:
        if step.verb == "add":
            return [Access("incr" if self._shared.values is NUMBERS else "append", step.key, step.value)]
        expiry = [Access("ttl", step.key, b"%d" % (step.ttl_nanos // MS))] if step.ttl_nanos else []
        return [Access(step.verb, step.key, step.value), *expiry]

    def _create(self) -> Conversation:
        shared = self._shared
        steps = [shared.write(key) for key in shared.keys[:2]]
        label = f"Create at {self._node}"
        operations = [shared.begin(label, [Step("expect", step.key), step]) for step in steps]
        body = Create(tuple([NewKey(step.key, step.value) for step in steps]))
        response = yield self._node, body, self._timeout_ms
        for at, operation in enumerate(operations):
            is_doubtful = isinstance(response, Created) and not response.confirmed[at]
            shared.end(operation, "unknown" if is_doubtful else outcome_of(response))

    def _get_many(self) -> Conversation:
        shared, begin = self._shared, self._shared.cluster.moment()
        response = yield self._node, MultiGet(tuple(shared.keys), LIN), self._timeout_ms
        if isinstance(response, FoundMany):
            for key, found in zip(shared.keys, response.responses, strict=True):
                if isinstance(found, Found):
                    shared.note_read(f"MultiGet at {self._node}", key, found.value, begin)

    def _scan(self) -> Conversation:
        """A key that the page passes over is absent."""
        shared, begin = self._shared, self._shared.cluster.moment()
        limit = self._rng.choice((1, 2, 10))
        response = yield self._node, Scan(shared.prefix, "", limit, LIN), self._timeout_ms
        if not isinstance(response, Scanned):
            return
        listed = dict(response.items)
        for key in shared.keys:
            found = listed.get(key, Found(0, None))
            if isinstance(found, Found) and not (response.more and key > max(listed, default="")):
                shared.note_read(f"Scan at {self._node}", key, found.value, begin)
