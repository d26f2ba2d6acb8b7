"""The lock workload: clients acquire a few locks, hold each for a moment and release it.

A lock excludes other clients, or gives fencing tokens: numbers with which the protected system refuses all
holders but the latest. Holders may then overlap, as leases expire, but the tokens must increase.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.locks import Locks
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending
from stormcellar.harness.core.generators.seeded import mix64
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.level_workload import ALL_RANGES, LevelWorkload

LOCKS: Final = 3
HELD_MAX_MS: Final = 100


class LockWorkload(LevelWorkload):
    name = "lock"
    may_be_refused = clients_wait = True
    operations = ("acquire", "release")
    summary = "acquire and release locks; judged by two holders at a time, or by fencing tokens"

    def __init__(self, level: str, analysis_limit_s: float | None = None, lease_s: float = 0.0) -> None:
        super().__init__(level, analysis_limit_s)
        self._lease_s = lease_s

    def generator(self, seed: int) -> Generator:
        return LockOps(seed)

    def change(self, op: Op) -> Steps:
        """The value is the client, and with a fencing token a map of both."""
        token = yield Call(op.f, op.key)
        fences = op.f == "acquire" and isinstance(token, int) and not isinstance(token, bool)
        return {"client": op.value, "fence": token} if fences else op.value

    def keys(self, op: Op) -> tuple[str, ...]:
        """A waiter also needs the keys of the queue, whose names are random."""
        return (*super().keys(op), *ALL_RANGES) if op.f == "acquire" else super().keys(op)

    def checkers(self) -> list[Checker]:
        return [Locks(self._analysis_limit_s, clients_stop=True, lease_s=self._lease_s)]


class Holding(NamedTuple):
    lock: str | None
    until_ns: int


class LockOps(Struct, frozen=True):
    """Endless. `holds` are by process."""

    seed: int
    count: int = 0
    holds: Mapping[int | str, Holding] = {}

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        processes = [ctx.processes[thread] for thread in ctx.free]
        due = {process: self.holds[process].until_ns if process in self.holds else 0 for process in processes}
        process = min(processes, key=lambda process: due[process])
        if due[process] > ctx.time:
            return Pending(due[process], self)
        held = self.holds.get(process)
        key = held.lock if held else f"lock{1 + mix64(self.seed, self.count) % LOCKS}"
        op = Op(
            time=ctx.time, process=process, f="release" if held else "acquire", key=key, value=str(process)
        )
        return op, replace(self, count=self.count + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke":
            return self
        holds = {process: held for process, held in self.holds.items() if process != event.process}
        if event.type == "ok" and event.f == "acquire":
            held_ms = mix64(self.seed, ~event.time & 0xFFFFFFFF) % HELD_MAX_MS
            holds[event.process] = Holding(event.key, event.time + held_ms * 1_000_000)
        return replace(self, holds=holds)
