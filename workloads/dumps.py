"""The workload `dumps`: any commands of the server, each script in a namespace of its own.

Some namespaces are filled and dumped before the faults, and rest while those strike. Others get commands all
along. At the end, all are dumped at each node. Some of the resting ones then get further commands, because a
recovery can also get wrong what no dump shows. The others have no dump from before the faults, so on a single
node they are compared with controls (`checkers/dumps/controls.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.check import Dumps
from stormcellar.checkers.dumps.comparison import Comparison, events_in
from stormcellar.checkers.dumps.controls import CONTROLS, control_batches
from stormcellar.checkers.dumps.namespaces import NamespaceHistory, namespaces_of
from stormcellar.checkers.dumps.records import (
    DUMP,
    EXECUTE,
    PROBE,
    WHOLE_CLUSTER,
    Batch,
    Executed,
    Look,
    Moment,
    Scripts,
    Snapshot,
)
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.checkers.unread import Key, Unread, find_unread, key_shown_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import numbered, phases
from stormcellar.harness.core.generators.final import Later
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.commands import (
    DUMP_HERE,
    DUMP_REPLICAS,
    DUMPS,
    NAMESPACES_MAX,
    SEND_BATCH,
    DumpBudget,
    Namespace,
    Sending,
)
from stormcellar.harness.core.interfaces.workload import Target, Workload
from stormcellar.workloads.final_reads import CONVERGENCE_TIMEOUT_S, AwaitConvergence

TIMEOUT_S: Final = 15.0
"""The least time for a whole batch, or for the dumps of all nodes."""
CONTINUED_ONE_IN: Final = 4
"""Of the resting namespaces."""
LOSSES_MAX: Final = 5
"""The namespaces that get further controls at the same time, after their first one has shown a loss."""


class _Sent(NamedTuple):
    """`error` has ended the batch early."""

    executed: list[Executed]
    error: str
    is_given: bool


class DumpsWorkload(Workload):
    """It has `namespaces` that rest, and as many in which `writers` clients at once send commands. If it has
    `given` scripts, it only plays those."""

    name = DUMPS
    summary = "any commands of the server; its dumps must be equal on all replicas and after a restart"
    renews_keys = True
    reads_between_faults = True
    may_be_refused = False

    def __init__(
        self,
        namespaces: int = 1,
        writers: int = 1,
        comparison: Comparison | None = None,
        limit_s: float = 0.0,
        seed: int = 0,
    ) -> None:
        self.comparison = comparison or Comparison()
        self._namespaces, self._writers, self._seed = namespaces, writers, seed
        self._limit_s = max(limit_s, CONVERGENCE_TIMEOUT_S)
        self._given: Scripts | None = None
        self.final_s = 3 * self._limit_s + namespaces
        self.rests = not writers
        self._budget = DumpBudget()

    def play_only(self, given: Scripts) -> None:
        self._given, self._namespaces, self.rests = given, len(given.scripts), True
        self._limit_s = given.limit_s or self._limit_s

    def resting_namespaces(self) -> list[Namespace]:
        return [Namespace(self._space(position)) for position in range(self._namespaces)]

    def opening_generator(self, history: Sequence[Op]) -> Generator:
        return self._fill_and_compare(self.batches("before"), history)

    def generator(self, seed: int) -> Generator:
        return numbered(self.operation)

    def operation(self, number: int) -> Op:
        """Consecutive batches go to the same namespace, so that their writers overlap."""
        if self.rests:
            return Op(f=PROBE, key=self._space(number % self._namespaces))
        position = self._namespaces + number // self._writers % self._namespaces
        seed = fork(self._seed, f"during {number}")
        return self._execute(position, Batch("during", seed, is_contended=self._writers > 1))

    def during_fault(self) -> list[Op]:
        return self.batches("during") if self._given else []

    def interim_generator(self, history: Sequence[Op]) -> Generator:
        batches = [op for op in history if op.f == EXECUTE and op.type == "invoke"]
        spaces = dict.fromkeys(op.key or "" for op in batches if "control_of" not in op.value)
        return self._compare(list(spaces), history)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """A second reading sends no further commands."""
        batches = [op for op in history if op.f == EXECUTE and op.type == "invoke"]
        further = [] if any(op.value["moment"] == "after" for op in batches) else self.batches("after")
        steps = [self.interim_generator(history), self._fill_and_compare(further, history)]
        if further and not (self.rests or self.round):  # controls have no numbers for a later round
            steps.append(Later(lambda: self._controls(history, 0)))
        return phases(*steps)

    def unread(self, history: Sequence[Op]) -> Unread | None:
        def changes(op: Op) -> list[Key]:
            return [op.key] if op.f == EXECUTE and "control_of" not in op.value else []

        return find_unread(history, changes, key_shown_by(DUMP), "namespace")

    async def perform(self, op: Op, node: Target) -> Any:
        if op.f != EXECUTE:
            snapshot = await node.call(self._look(op))
            if op.f == DUMP:
                self._budget.spend(op.key or "", snapshot)
            return msgspec.to_builtins(snapshot)
        sending, error = Sending(msgspec.convert(op.value, Batch)), ""
        try:
            await node.call(Call(SEND_BATCH, op.key, (sending,)))
        except Exception as end:
            if not sending.executed:
                raise
            error = str(end)
        finally:
            sending.is_abandoned = True
        return _Sent(list(sending.executed), error, bool(sending.batch.commands))

    def completed(self, op: Op) -> Op:
        """A batch keeps its commands whatever its outcome, because even a refused one can change data."""
        if not isinstance(op.value, _Sent):
            return op
        executed, error, is_given = op.value
        op = replace(op, value=[list(each) for each in executed])
        if error:
            return replace(op, type="info", error=error)
        if executed and not is_given and all(each.outcome != "ok" for each in executed):
            return replace(op, type="fail", error=executed[-1].error)
        return op

    def is_read_only(self, op: Op) -> bool:
        return op.f != EXECUTE

    def real_timeout_s(self, op: Op, usual_s: float) -> float:
        return usual_s if op.f == PROBE else max(usual_s, TIMEOUT_S)

    def checkers(self) -> list[Checker]:
        return [Dumps(self.comparison)]

    def _look(self, op: Op) -> Call:
        """One namespace of a round with random scripts brings the server's documentation along."""
        if op.f != DUMP:
            return Call(DUMP_HERE, op.key)
        is_first = self._given is None and op.key == self._space(0)
        return Call(DUMP_REPLICAS, op.key, (True,) if is_first else ())

    def _space(self, position: int) -> str:
        return str(Namespace.numbered(1 + 2 * self._namespaces * self.round + position))

    def _execute(self, position: int, batch: Batch) -> Op:
        return Op(f=EXECUTE, key=self._space(position), value=msgspec.to_builtins(batch))

    def batches(self, moment: Moment) -> list[Op]:
        """Those of the resting namespaces."""
        if self._given is None:
            positions = range(0, self._namespaces, CONTINUED_ONE_IN if moment == "after" else 1)
            return [self._execute(at, Batch(moment, fork(self._seed, f"{moment} {at}"))) for at in positions]
        return [
            self._execute(at, Batch(moment, commands=getattr(script, moment), symptom=self._given.symptom))
            for at, script in enumerate(self._given.scripts)
            if getattr(script, moment)
        ]

    def _fill_and_compare(self, batches: Sequence[Op], history: Sequence[Op]) -> Generator:
        return phases(_each(batches), Later(lambda: self._compare([op.key or "" for op in batches], history)))

    def _controls(self, history: Sequence[Op], turn: int) -> Generator:
        """Gives each namespace that needs it one more control, and so on until none does."""
        spaces = namespaces_of(history, self.comparison).values()
        if turn:
            chosen = [space for space in spaces if space.needs_control][:LOSSES_MAX]
        else:
            last_fault = max([place for place, op in enumerate(history) if op.process == NEMESIS], default=0)
            chosen = [space for space in spaces if space.first < last_fault and self._allows_control(space)]
        if not chosen or turn == 2 * CONTROLS:
            return _each([])
        highest = NAMESPACES_MAX - sum(len(space.controls) for space in spaces)
        controls = {
            str(Namespace.numbered(highest - position)): control_batches(space.space, space.executed)
            for position, space in enumerate(chosen)
        }
        steps = []
        for part in (0, 1):
            batches = {name: own[part] for name, own in controls.items() if part < len(own)}
            look = msgspec.to_builtins(Look(len(history) + part, limit_s=0.0))
            steps.append(
                _each([Op(f=EXECUTE, key=name, value=msgspec.to_builtins(batches[name])) for name in batches])
            )
            steps.append(_each([Op(f=DUMP, key=name, value=look) for name in batches]))
        return phases(*steps, Later(lambda: self._controls(history, turn + 1)))

    def _allows_control(self, space: NamespaceHistory) -> bool:
        """A failover may lose what had not been replicated, so this needs a single node. And a batch after a
        fault could spread an exempt difference to any other path."""
        nodes = list(space.looks[-1][1].dumps) if space.looks else []
        if len(nodes) != 1 or nodes == [WHOLE_CLUSTER] or not self.comparison.keeps_data:
            return False
        may_spread = bool(self.comparison.may_differ) and len(space.batches) > 1
        return bool(space.script.during) and space.has_acknowledged and space.is_sequential and not may_spread

    def _compare(self, spaces: Sequence[str], history: Sequence[Op]) -> Generator:
        """Dumps each namespace until nothing is wrong with it, or until waiting cannot help."""
        known = namespaces_of(history, self.comparison)
        faults = events_in(history)

        def is_settled(dump: Op, is_repeated: bool) -> bool:
            if dump.type != "ok":
                return is_repeated and kind_of(dump.error) is ErrorKind.EXCEPTION
            snapshot, space = msgspec.convert(dump.value, Snapshot), known[dump.key or ""]
            events = [f for place, f in faults if place > space.first]
            if snapshot.error or self.comparison.mismatches(snapshot.dumps, space.resting, events):
                return is_repeated and snapshot.is_caught_up is True
            return snapshot.is_caught_up is not False

        request = Op(f=DUMP, value=msgspec.to_builtins(Look(len(history), self._limit_s)))
        return AwaitConvergence(tuple(spaces), limit_s=self._limit_s, request=request, is_settled=is_settled)


def _each(ops: Sequence[Op]) -> Generator:
    return numbered(lambda number: ops[number] if number < len(ops) else None)
