"""The counter workload: clients add to a few counters, mostly positive amounts, and read them. In the
monotonic workload they only increment them, and no later read may return less.

At level `linearizable` a counter is a register that is changed by cas; at the others it is a convergent
counter (`counter/...`). Where quorums overlap, every read must lie within the bounds that the acknowledged
additions set. Elsewhere only the final reads must; earlier ones are counted in the verdict.

Only level `linearizable` promises monotonic values. At the others a read may return an increment that the
next replica does not have yet.
"""

from __future__ import annotations

from typing import Any, Final

from stormcellar.checkers.counters import CounterBounds
from stormcellar.checkers.final_reads import by_sums
from stormcellar.checkers.history import Op
from stormcellar.checkers.monotonic import Monotonic
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import final_reads_checker
from stormcellar.workloads.integers import parse_int
from stormcellar.workloads.level_workload import LINEARIZABLE, RandomOperations, ReadableWorkload, updated

COUNTERS: Final = 5
NEGATIVE_ONE_IN: Final = 4
AMOUNT_MAX: Final = 5


class CounterWorkload(RandomOperations, ReadableWorkload):
    """`every_read` and `keeps_acknowledged`: see `CounterBounds`."""

    name = "counter"
    renews_keys = True
    reads_between_faults = True
    summary = "add positive and negative amounts to counters, and read them; judged by the possible values"

    operations: tuple[str, ...] = ("add",)

    def __init__(
        self, level: str, every_read: bool, keeps_acknowledged: bool = True, in_register: bool | None = None
    ) -> None:
        super().__init__(level)
        self._in_register = level == LINEARIZABLE if in_register is None else in_register
        self._every_read = every_read
        self._keeps_acknowledged = keeps_acknowledged
        prefix = "" if self._in_register else "counter/"
        self._keys = tuple([f"{prefix}c{number}" for number in range(1, COUNTERS + 1)])

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads."""
        key = self.own_key(self._keys[draw % COUNTERS])
        if not draw >> 63:
            return Op(f="read", key=key)
        amount = 1 + (draw >> 32) % AMOUNT_MAX
        return Op(f="add", key=key, value=amount if (draw >> 48) % NEGATIVE_ONE_IN else -amount)

    def change(self, op: Op) -> Steps:
        yield from self.increased(op.key, op.value)
        return op.value

    def increased(self, key: str | None, amount: int) -> Steps:
        """The new value, if a register is changed."""
        if self._in_register:
            return (yield from updated(key, lambda held: (new := parse_int(held or 0) + amount, new)))
        yield Call("increment", key, (amount,))
        return None

    def show(self, value: Any) -> int | str:
        return parse_int(value or 0) if isinstance(value, bytes | str | int | None) else repr(value)

    def checkers(self) -> list[Checker]:
        return [CounterBounds(self._every_read, self._keeps_acknowledged), *self.final_checkers(by_sums)]


class MonotonicWorkload(CounterWorkload):
    """Increments are additions of 1. Those by cas are answered with the new value of the counter."""

    name = "monotonic"
    operations = ("increment",)
    summary = "increment counters and read them; invalid if a client sees a value decrease"

    def __init__(self, level: str, in_register: bool | None = None) -> None:
        super().__init__(level, every_read=True, in_register=in_register)

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads."""
        return Op(f="increment" if draw >> 63 else "read", key=self.own_key(self._keys[draw % COUNTERS]))

    def change(self, op: Op) -> Steps:
        return self.increased(op.key, 1)

    def checkers(self) -> list[Checker]:
        return [Monotonic(), final_reads_checker(self.level, by_sums)]
