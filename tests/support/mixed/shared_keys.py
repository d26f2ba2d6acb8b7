"""A few linearizable keys that all clients use, and the history of their operations."""

from __future__ import annotations

import random
from itertools import permutations
from typing import Final, NamedTuple

from stormcellar.store.core.options import MS
from tests.support.mixed.cluster import MixedCluster
from tests.support.mixed.serial import Operation, Step, TooHard, Values, has_serial_order

PREFIX: Final = "shared/"
OPEN_MAX: Final = 16
TTLS_MS: Final = (20, 200, 200, 1_000, 3_600_000)


class Revision(NamedTuple):
    """The revision that an operation has found for a key, or has given it."""

    operation: Operation
    key: str
    number: int
    is_new: bool


class SharedKeys:
    """`latest` has the value of each key that was seen last, and most requests are for the `focus`, if there
    is one. After `changes_max`, the clients move on to other keys, which keeps the search for an order
    short."""

    def __init__(self, cluster: MixedCluster, count: int, values: Values, changes_max: int) -> None:
        self.focus: str | None = None
        self._changes_max = changes_max
        self.cluster, self.values = cluster, values
        self.prefix = f"{PREFIX}{cluster.unused_number():06}/"
        self.keys = [self.prefix + letter for letter in "abcdefgh"[:count]]
        self.operations: list[Operation] = []
        self.revisions: list[Revision] = []
        self.latest: dict[str, bytes | None] = dict.fromkeys(self.keys)
        self._rng: random.Random = cluster.rng
        self._token = 0

    @property
    def is_used_up(self) -> bool:
        return self._token >= self._changes_max

    @property
    def is_crowded(self) -> bool:
        """Whether further concurrent operations would give the search too many orders to try."""
        return sum(operation.outcome == "unknown" for operation in self.operations[-40:]) >= OPEN_MAX

    # Steps -------------------------------------------------------------------------------------------

    def any_key(self) -> str:
        return self.focus if self.focus and self._rng.random() < 0.8 else self._rng.choice(self.keys)

    def write(self, key: str, expires: bool = False) -> Step:
        self._token += 1
        ttl_nanos = self._rng.choice(TTLS_MS) * MS if expires else 0
        return Step("write", key, self.values.of(self._token), self._token, ttl_nanos)

    def add(self, key: str) -> Step:
        return self.write(key)._replace(verb="add")

    def delete(self, key: str) -> Step:
        return Step("write", key)

    def expect(self, key: str) -> Step:
        return Step("expect", key, self.latest[key])

    def change(self, key: str, may_expire: bool = False) -> Step:
        make = self._rng.choice((self.write, self.add, self.add, self.delete))
        return self.write(key, expires=True) if may_expire and self._rng.random() < 0.2 else make(key)

    def transaction(self, may_expire: bool, has_conditions: bool = True) -> list[Step]:
        """Conditions, then reads, and then changes, of up to three keys."""
        rng = self._rng
        keys = rng.sample(self.keys, rng.randint(1, min(3, len(self.keys))))
        steps = [self.expect(key) for key in keys if has_conditions and rng.random() < 0.15]
        steps += [Step("read", key) for key in keys if rng.random() < 0.6]
        steps += [self.change(key, may_expire) for key in keys if rng.random() < 0.8]
        return steps or [self.change(keys[0])]

    # The history -------------------------------------------------------------------------------------

    def begin(self, label: str, steps: list[Step], begin: int | None = None) -> Operation:
        begin = self.cluster.moment() if begin is None else begin
        self.operations.append(Operation(f"#{len(self.operations)} {label}", steps, begin))
        return self.operations[-1]

    def end(self, operation: Operation, outcome: str, read: list[bytes | None] | None = None) -> None:
        """`read` has a value for each step `read`."""
        operation.outcome = outcome
        if outcome != "unknown":
            operation.end = self.cluster.moment()
        if outcome != "ok":
            return
        reads = [at for at, step in enumerate(operation.steps) if step.verb == "read"]
        for at, value in zip(reads, read or (), strict=True):
            operation.steps[at] = operation.steps[at]._replace(value=value)
        self.latest |= {step.key: step.value for step in operation.steps if step.verb != "add"}

    def note_read(self, label: str, key: str, value: bytes | None, begin: int) -> Operation:
        """Records one of several reads that a request has made since `begin`."""
        operation = self.begin(label, [Step("read", key)], begin)
        self.end(operation, "ok", [value])
        return operation

    def violations(self, slack_nanos: float) -> list[str]:
        try:
            if not has_serial_order(self.operations, self.values, slack_nanos):
                lines = [str(each) for each in self.operations if each.outcome != "failed"]
                return ["\n    ".join([f"the responses for {self.prefix} have no serial order", *lines])]
        except TooHard:
            return [f"the responses for {self.prefix} have too many possible orders to be judged"]
        return self._wrong_revisions()

    def _wrong_revisions(self) -> list[str]:
        known = [each for each in self.revisions if each.operation.outcome == "ok" and each.number]
        for first, second in permutations(known, 2):
            if first.key != second.key:
                continue
            is_later = first.operation.end < second.operation.begin
            is_repeated = first.number == second.number and second.is_new and (first.is_new or is_later)
            if is_repeated or (is_later and second.number < first.number):
                lines = [f"revision {each.number}: {each.operation}" for each in (first, second)]
                return ["\n    ".join([f"the revisions of {first.key} do not grow", *lines])]
        return []
