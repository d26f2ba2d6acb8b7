"""The workloads that count: increments that return their sum, and read models and backups of streams."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.tallies import Increments, Tallies
from stormcellar.checkers.unread import Unread, find_unread, key_changed_by, key_shown_by, prefix_shown_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import ask_every_key, keys_of
from stormcellar.workloads.level_workload import ALL_RANGES, RandomOperations

KEYS: Final = 6
"""In use at any time. On fewer keys, many clients at different nodes would outbid each other for too long."""
OPERATIONS_PER_GROUP: Final = 300
"""After these, clients move on to other keys, so that an operation does not get slower during a run."""


class IncrWorkload(RandomOperations):
    name = "incr"
    operations = ("incr",)
    summary = "increments that return the sum; finds lost and repeated ones"

    def operation(self, i: int, draw: int) -> Op:
        return Op(f="incr", key=f"count{i // OPERATIONS_PER_GROUP}-{draw % KEYS}")

    def change(self, op: Op) -> Steps:
        return (yield Call("incr", op.key))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return each_node(ask_every_key("incr", keys_of(history)))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, key_changed_by("incr"), key_shown_by("incr"))

    def checkers(self) -> list[Checker]:
        return [Increments()]


class ReadModelWorkload(RandomOperations):
    name = "read-model"
    operations = ("append", "project", "rebuild", "restore")
    summary = "project and rebuild read models while others append; finds missing and repeated events"
    _kinds: tuple[str, ...] = (*["append"] * 13, "project", "project", "rebuild")

    def operation(self, i: int, draw: int) -> Op:
        prefix, f = f"stream/s{i // OPERATIONS_PER_GROUP}-", self._kinds[(draw >> 16) % len(self._kinds)]
        return Op(f=f, key=f"{prefix}{draw % KEYS}") if f == "append" else Op(f=f, key=prefix, value=i)

    def change(self, op: Op) -> Steps:
        if op.f == "append":
            return (yield Call("append", op.key))
        target = f"stream/copy{op.value}-" if op.f == "restore" else f"model-{op.key}".replace("/", "-")
        return (yield Call(op.f, op.key, (target,)))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Brings every read model up to date."""
        prefixes = dict.fromkeys([key[: key.rindex("-") + 1] for key in keys_of(history)])
        return ask_every_key("project", list(prefixes))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, key_changed_by("append"), prefix_shown_by("project", "rebuild"), "stream")

    def keys(self, op: Op) -> tuple[str, ...]:
        return super().keys(op) if op.f == "append" else ALL_RANGES

    def is_read_only(self, op: Op) -> bool:
        """A read model or a copy can be made again."""
        return op.f != "append"

    def reads_everything(self, op: Op) -> bool:
        return self.is_read_only(op)

    def checkers(self) -> list[Checker]:
        return [Tallies()]


class BackupWorkload(ReadModelWorkload):
    name = "backup"
    summary = "dump streams while others append, and load them under other names; finds missing events"
    _kinds = (*["append"] * 7, "restore")
