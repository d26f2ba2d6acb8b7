"""The queue workload: clients enqueue values in a few first-in, first-out queues and dequeue them; at the end
the queues are drained, for as long as that makes progress.

Where a system has no queues, each is a list in one register (`in_register`), which both operations read and
then change. At the store's level `linearizable` the change is a cas, and the queue is correct. At the others
it is a blind write, which loses values and returns some twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable, Stream
from stormcellar.checkers.models import FifoQueue
from stormcellar.checkers.queues import TotalQueue
from stormcellar.checkers.unread import Unread, find_unread, found_empty_by, key_changed_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import sequence
from stormcellar.harness.core.generators.final import Drain, while_answered
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import CONVERGENCE_TIMEOUT_S, keys_of
from stormcellar.workloads.integers import int_or_text, join_ints, longer_by, split_ints
from stormcellar.workloads.level_workload import RandomOperations, updated

QUEUES: Final = 10


class QueueWorkload(RandomOperations):
    name = "queue"
    renews_keys = True
    reads_between_faults = True
    operations = ("enqueue", "dequeue")
    summary = "enqueue and dequeue (by cas, or at weaker levels blindly); finds lost and duplicate values"

    def __init__(
        self,
        level: str,
        analysis_limit_s: float | None = None,
        in_register: bool = True,
        keeps_acknowledged: bool = True,
    ) -> None:
        """`keeps_acknowledged`: see `TotalQueue`. A queue that may lose values need not keep their order."""
        super().__init__(level, analysis_limit_s)
        self._in_register = in_register
        self._keeps_acknowledged = keeps_acknowledged

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are enqueues, each of a new value."""
        key = self.own_key(f"q{1 + draw % QUEUES}")
        return Op(f="enqueue", key=key, value=i + 1) if draw >> 63 else Op(f="dequeue", key=key)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return while_answered(CONVERGENCE_TIMEOUT_S, len(history), sequence(*map(Drain, keys_of(history))))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, key_changed_by("enqueue"), found_empty_by("dequeue"), "queue")

    def change(self, op: Op) -> Steps:
        if self._in_register:
            return (yield from updated(op.key, _taken if op.f == "dequeue" else longer_by(op.value)))
        if op.f == "enqueue":
            yield Call("enqueue", op.key, (op.value,))
            return op.value
        taken = yield Call("dequeue", op.key)
        return None if taken is None else int_or_text(taken)

    def checkers(self) -> list[Checker]:
        if not self._keeps_acknowledged:
            return [TotalQueue(keeps_acknowledged=False)]
        return [TotalQueue(), Linearizable(FifoQueue(), seconds=self._analysis_limit_s)]

    def stream(self) -> Stream | None:
        return Stream(FifoQueue()) if self._keeps_acknowledged else None


def _taken(held: Any) -> tuple[str | None, int | None]:
    items = split_ints(held)
    return (join_ints(items[1:]), items[0]) if items else (None, None)
