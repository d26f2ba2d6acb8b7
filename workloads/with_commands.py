"""A modelled workload, with the commands of `dumps` beside it in namespaces of their own."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.beside import is_of_commands, modelled
from stormcellar.checkers.history import Op
from stormcellar.checkers.unread import Unread
from stormcellar.checkers.verdict import Checker, Verdict
from stormcellar.harness.core.generators import phases, sequence
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.final import Later
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending, Wrapper, fill
from stormcellar.harness.core.interfaces.workload import Target, Workload
from stormcellar.workloads.dumps import DumpsWorkload

BATCH_ONE_IN: Final = 10
"""Of all operations. A batch has many commands, so both workloads send about as many requests."""


class WithCommands(Workload):
    main: Workload
    may_be_refused = False

    def __init__(self, main: Workload, commands: DumpsWorkload) -> None:
        self.main, self._commands = main, commands
        self.name, self.level, self.round = main.name, main.level, main.round
        self.renews_keys, self.keeps_acknowledged = main.renews_keys, main.keeps_acknowledged
        self.reads_between_faults = main.reads_between_faults
        self.reads_with_new_clients = main.reads_with_new_clients
        self.final_s = main.final_s + commands.final_s

    def opening_generator(self, history: Sequence[Op]) -> Generator:
        return self._commands.opening_generator(history)

    def generator(self, seed: int) -> Generator:
        return _Interspersed(self.main.generator(seed), self._commands)

    def interim_generator(self, history: Sequence[Op]) -> Generator:
        reads = self.main.interim_generator(modelled(history)) or sequence()
        return phases(reads, Later(lambda: self._commands.interim_generator(history)))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        reads = self.main.final_generator(modelled(history)) or sequence()
        return phases(reads, Later(lambda: self._commands.final_generator(history)))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return self.main.unread(modelled(history)) or self._commands.unread(history)

    async def perform(self, op: Op, node: Target) -> Any:
        return await self._owner(op).perform(op, node)

    def completed(self, op: Op) -> Op:
        return self._owner(op).completed(op)

    def keys(self, op: Op) -> tuple[str, ...]:
        return self._owner(op).keys(op)

    def is_read_only(self, op: Op) -> bool:
        return self._owner(op).is_read_only(op)

    def real_timeout_s(self, op: Op, usual_s: float) -> float:
        return self._owner(op).real_timeout_s(op, usual_s)

    def checkers(self) -> list[Checker]:
        return self._commands.checkers()

    def broken_after(self, history: Sequence[Op], quiet: Sequence[Op]) -> Verdict | None:
        return self.main.broken_after(modelled(history), modelled(quiet))

    def _owner(self, op: Op) -> Workload:
        return self._commands if is_of_commands(op) else self.main


class _Interspersed(Wrapper, frozen=True):
    commands: DumpsWorkload
    count: int = 1

    def op(self, ctx: Context) -> Answer:
        if self.count % BATCH_ONE_IN:
            return super().op(ctx)
        batch = fill(self.commands.operation(self.count // BATCH_ONE_IN), ctx)
        return batch if isinstance(batch, Pending) else (batch, replace(self, count=self.count + 1))

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return op, None if rest is None else replace(self, child=rest, count=self.count + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self if is_of_commands(event) else super().update(ctx, event)
