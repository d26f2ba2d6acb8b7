"""The unique-ids workload: clients generate identifiers from counters in the store, each by a read and an
increment. At the end one more is generated through every node.

Only level `linearizable` has a cas. At the others two concurrent clients generate the same identifier.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.unique_ids import UniqueIds
from stormcellar.checkers.unread import Unread, find_unread, key_changed_by, key_shown_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.workloads.final_reads import ask_every_key, keys_of
from stormcellar.workloads.integers import parse_int
from stormcellar.workloads.level_workload import RandomOperations, updated

COUNTERS: Final = 5
"""Several, to limit contention."""


class UniqueIdsWorkload(RandomOperations):
    name = "unique-ids"
    renews_keys = True
    reads_between_faults = True
    operations = ("generate",)
    summary = "generate identifiers from counters (by cas, or at weaker levels blindly); judged by duplicates"

    def __init__(self, level: str, in_register: bool = True) -> None:
        super().__init__(level)
        self._in_register = in_register

    def operation(self, i: int, draw: int) -> Op:
        return Op(f="generate", key=self.own_key(f"ids{1 + draw % COUNTERS}"))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return each_node(ask_every_key("generate", keys_of(history)))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, key_changed_by("generate"), key_shown_by("generate"))

    def change(self, op: Op) -> Steps:
        if not self._in_register:
            generated = yield Call("generate", op.key)
            if generated is None:
                raise Garbled("null, which is not an id")
            return generated

        def next_after(held: Any) -> tuple[int, str]:
            number = parse_int(held or 0) + 1
            return number, f"{op.key}-{number}"

        return (yield from updated(op.key, next_after))

    def checkers(self) -> list[Checker]:
        return [UniqueIds()]
