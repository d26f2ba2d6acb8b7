"""The composition of several faults: one schedule, one healing in a fixed order, one executor.

Faults overlap in time, though the nemesis does one thing at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import combinations
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators import any_of, continued, map_ops, on_update, sequence, time_limit
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, Unfinished, part_of
from stormcellar.harness.core.interfaces.fault import (
    ASKED,
    AWAY,
    BRIEFLY,
    MAX_SKEW_S,
    FaultSpec,
    Trait,
    asked_by,
    is_healed_at_once,
)
from stormcellar.harness.core.interfaces.fault_ledger import ledger, was_skipped
from stormcellar.harness.core.interfaces.moves import Program, Return, spans_of
from stormcellar.harness.core.interfaces.situation import ONE_HEALING
from stormcellar.nemesis.amounts import Amount
from stormcellar.nemesis.base import Fault
from stormcellar.nemesis.clock import ClockFault, DriftFault, StrobeFault
from stormcellar.nemesis.delay import DelayFault
from stormcellar.nemesis.disk import DiskFault, RotFault
from stormcellar.nemesis.files import FilesFault
from stormcellar.nemesis.membership import MembershipFault
from stormcellar.nemesis.packets import PacketsFault
from stormcellar.nemesis.partition import ClientsFault, PartitionFault
from stormcellar.nemesis.processes import KillFault, PauseFault, PowerFault, RestartFault
from stormcellar.nemesis.programs import ProgramFault
from stormcellar.nemesis.requests import CancelFault, DisconnectFault, ResetFault, SlowFault
from stormcellar.nemesis.stall import PowerStallFault
from stormcellar.nemesis.steps import PowerStepFault, StepFault
from stormcellar.nemesis.stress import StressFault
from stormcellar.nemesis.targets import Target, now_s
from stormcellar.nemesis.workers import WorkerFault

FAULTS: Final[dict[str, type[Fault]]] = {
    fault.name: fault
    for fault in (
        PartitionFault,
        ClientsFault,
        PacketsFault,
        ResetFault,
        DisconnectFault,
        CancelFault,
        SlowFault,
        StressFault,
        DelayFault,
        PauseFault,
        DiskFault,
        RotFault,
        StepFault,
        PowerStepFault,
        PowerStallFault,
        PowerFault,
        FilesFault,
        WorkerFault,
        ProgramFault,
        KillFault,
        RestartFault,
        ClockFault,
        StrobeFault,
        DriftFault,
        MembershipFault,
    )
}
"""By name, in the order of their healing: first the network, then paused processes, then stopped ones, then
clocks. Members change last, when every node can help."""

AMOUNTS: Final[dict[str, Amount]] = {
    f"{name}:{kind or 'TARGET'}": declared.amount
    for name, fault in FAULTS.items()
    for kind, declared in fault.kinds.items()
    if declared.amount
}
"""The amounts that a user can set, by the text before `=`."""


def make_faults(
    specs: Iterable[FaultSpec],
    nodes: Sequence[str],
    max_skew_s: float = MAX_SKEW_S,
    fakes: Sequence[str] = (),
    known: Mapping[str, type[Fault]] = FAULTS,
) -> tuple[Fault, ...]:
    """In the order of their healing. Raises ValueError for a fault or a choice that does not exist."""
    faults: dict[str, dict[FaultSpec, Fault]] = {name: {} for name in known}
    for spec in specs:
        if spec.name not in known:
            raise ValueError(f"the fault {spec.name!r} is unknown; there are {', '.join(known)}")
        if spec in faults[spec.name]:
            raise ValueError(f"the fault {spec} is asked for twice")
        kind = known[spec.name]
        faults[spec.name][spec] = kind((*nodes, *fakes) if kind.strikes_fakes else nodes, spec)
    for same in faults.values():
        for spec, fault in same.items():
            fault.asked = str(spec) if len(same) > 1 else ""
            fault.max_skew_s = max_skew_s
    return tuple([fault for same in faults.values() for fault in same.values()])


RETRIES_MAX: Final = 3
"""For a fault that had no effect in the planned time."""
WAIT_SHOWN_S: Final = 0.5
"""The evidence mentions a longer wait for a node with the wanted role."""
RETRY_S: Final = 3.0
"""The interval of the first retry; the fault is held for a quarter to three quarters of it."""
RETRIES_S_MAX: Final = 30.0
"""For all faults together, each time."""


class Nemesis:
    """Keeps no state of the run, so a recorded schedule can be run again through it."""

    def __init__(self, faults: Sequence[Fault]) -> None:
        self.faults = tuple(faults)
        self._same = {fault.name: tuple([f for f in faults if f.name == fault.name]) for fault in faults}
        self.requested = tuple(
            [
                same[0].requested._replace(choices=tuple([f.asked for f in same if f.asked]))
                for same in self._same.values()
            ]
        )
        self._by_f = {
            f: self._same[fault.name] for fault in self.requested for f in (*fault.effects, *fault.ends)
        }

    def generator(self, interval_s: float, seed: int) -> Generator:
        return any_of(*self.cycles(interval_s, seed))

    def cycles(self, interval_s: float, seed: int) -> list[Generator]:
        """Each fault in its own cycle, drawn from its own seed, so that a further fault changes nothing about
        the others."""
        return [_in_turn(same, interval_s, fork(seed, name)) for name, same in self._same.items()]

    def for_leaders(self) -> list[str]:
        """The faults that can take a leader away for a while, and whose target the user has left open."""
        return [fault.name for fault in self.faults if fault.suits_leader]

    def for_quick_restart(self) -> str:
        """The item of `--faults` that may kill a leader which is then restarted at once, if there is one."""
        return next((fault.asked or fault.name for fault in self.faults if fault.suits_quick_restart), "")

    def again(
        self, seed: int, tries: int, events: Sequence[Op], first_s: float = RETRY_S
    ) -> Generator | None:
        """The operations after the planned time, while a fault had no effect by `events`: first all faults
        are healed; then those without effect are injected one after the other, for longer in each try.
        `first_s` shortens the interval of the first try."""
        entries = ledger(events, self.requested)
        settled = {(entry.fault, entry.asked) for entry in entries if entry.observed or entry.has_leaked}
        missed = [fault for fault in self.faults if (fault.name, fault.asked) not in settled]
        if not missed or tries > RETRIES_MAX:
            return None
        if any(entry.healed_s is None for entry in entries):
            return self.healing()
        interval_s = min(first_s, RETRY_S) * (tries + 1)
        once = [
            _once(
                fault.settled(fork(seed, fault.name)),
                interval_s,
                fork(seed, f"{fault.asked or fault.name} again {tries}"),
            )
            for fault in missed
        ]
        return time_limit(RETRIES_S_MAX, sequence(*once))

    def healing(self) -> Generator:
        """One operation for each fault, after which no effect is left."""
        return sequence(*(same[0].healing() for same in self._same.values()))

    def strike(self, fault: str, nodes: Sequence[str], seed: int, briefly: bool = False) -> list[Op]:
        """The injection of one item of `--faults` for a situation, after its preparations. It strikes these
        `nodes`, or its own target if there are none. With `briefly`, it says that its healing follows at
        once."""
        chosen = self._asked_as(fault).settled(seed)
        op = chosen.inject(seed)
        if nodes:
            op = chosen.aim(op.f, Target("+".join(nodes), list(nodes)), seed)
        if chosen.asked:
            op = replace(op, value={**op.value, ASKED: chosen.asked})
        if briefly:
            op = replace(op, value={**op.value, BRIEFLY: "healed at once"})
        return [*chosen.preparation(), op]

    def trait(self, fault: str) -> Trait:
        return self._asked_as(fault).trait(FaultSpec.parse(fault).kind)

    def arm(self, fault: str, hold_s: float) -> Op:
        chosen = self._asked_as(fault)
        assert isinstance(chosen, StepFault)
        return chosen.arm(hold_s)

    def undo(self, fault: str, is_last: bool, away: Collection[str] = ()) -> Op:
        chosen = self._asked_as(fault)
        if away and chosen.restarts_nodes:
            return chosen.healing(away)
        return chosen.healing() if is_last else chosen.attempt()

    def check_overlaps(self, program: Program) -> None:
        """Raises ValueError if a fault is in force twice at once, although its healing names no nodes."""
        for move in program.moves:
            if isinstance(move, Return) and not self._same[move.name][0].restarts_nodes:
                raise ValueError(f"one healing undoes {move.name} at all nodes, so write heal {move.name}")
        spans = list(zip(spans_of(program.moves), program.injections, strict=True))
        for (outer, first), (inner, second) in combinations(spans, 2):
            is_twice = inner.injected < outer.healed and first.fault.name == second.fault.name
            if is_twice and not self._asked_as(str(first.fault)).restarts_nodes:
                raise ValueError(ONE_HEALING)

    def check_programs(self, names: Callable[[], Sequence[str]]) -> None:
        """Raises ValueError if a fault is for a program that the nodes do not have."""
        for fault in self.faults:
            if isinstance(fault, ProgramFault):
                fault.check_program(names())

    def _asked_as(self, fault: str) -> Fault:
        return next(each for each in self._same[FaultSpec.parse(fault).name] if each.asked in ("", fault))

    def repair_others(self, away: Sequence[str], seed: int) -> Generator:
        """One of the faults takes these nodes away, and then all faults are undone on the others. A fault of
        processes is injected before, so that others must recover, too."""
        healings = {name: same[0].healing(away) for name, same in self._same.items()}
        lasting = choice(seed, [fault for fault in self.faults if fault.takes_away])
        strike = lasting.aim(lasting.takes_away, Target(AWAY, list(away)), seed)
        before = lasting.inject(seed) if lasting.restarts_nodes else healings.pop(lasting.name)
        return sequence(before, strike, *healings.values())

    async def invoke(self, op: Op, cluster: Cluster) -> Op:
        """The completion: `info`, with the chosen parameters and the evidence as its value, or with an error.
        No exception of a fault ends the run."""
        if isinstance(op.value, dict) and BRIEFLY in op.value:
            plain = {name: part for name, part in op.value.items() if name != BRIEFLY}
            completed = await self.invoke(replace(op, value=plain), cluster)
            value = {**completed.value, BRIEFLY: op.value[BRIEFLY]}
            return replace(completed, value=value) if is_healed_at_once(value) else completed
        try:
            asked = asked_by(op.value)
            fault = next((f for f in self._by_f[op.f] if f.asked == asked), self._by_f[op.f][0])
            if asked:
                op = replace(op, value={name: part for name, part in op.value.items() if name != ASKED})
            if not fault.supported(cluster):
                raise ClusterError(f"the cluster {cluster.name} does not support the fault {fault.name}")
            began_s = now_s(cluster)
            op = await fault.aimed(op, cluster)
            waited_s = now_s(cluster) - began_s
            part = part_of(cluster, *fault.abilities)  # None if the fault has another way, as steps do
            evidence = msgspec.to_builtins(await fault.invoke(op, cluster if part is None else part))
        except Unfinished as error:
            done: dict[str, object] = {"stopped": error.evidence.stopped, "started": error.evidence.started}
            if error.evidence.failed_assertion:
                done["failed_assertion"] = error.evidence.failed_assertion
            if error.evidence.strikes:
                done["strikes"] = msgspec.to_builtins(error.evidence.strikes)
            return replace(op, type="info", value={**(op.value or {}), **done}, error=str(error))
        except ClusterError as error:
            return replace(op, type="info", error=str(error))
        except Exception as error:
            return replace(op, type="info", error=f"{type(error).__name__}: {error}")
        if waited_s >= WAIT_SHOWN_S:
            evidence["detail"] = f"waited {waited_s:.1f} s for a target; {evidence['detail']}"
        value = {**(op.value or {}), **evidence, **fault.situation(op.f)}
        return replace(op, type="info", value=value)


def _in_turn(same: Sequence[Fault], interval_s: float, seed: int) -> Generator:
    """The schedule of one fault. With several choices each cycle has the next one, as their effects cannot
    overlap: the injection of one may replace that of another, and the healing undoes all."""
    faults = [fault.settled(seed) for fault in same]
    if len(faults) == 1:
        return faults[0].generator(interval_s, seed)

    def turn(number: int) -> Generator:
        return _once(faults[number % len(faults)], interval_s, fork(seed, f"turn {number}"))

    return continued(turn(0), lambda rounds, events: turn(rounds + 1))


def _once(fault: Fault, interval_s: float, seed: int) -> Generator:
    """One injection, and its healing if the cluster did anything."""

    def until_over(this: Generator, ctx: Context, event: Op) -> Generator:
        over = event.f == fault.end or (event.f in fault.requested.begins and was_skipped(event))
        return sequence() if over and event.process == NEMESIS and event.type != "invoke" else this

    def with_choice(op: Op) -> Op:
        is_injection = fault.asked and op.f in fault.requested.begins
        return replace(op, value={**op.value, ASKED: fault.asked}) if is_injection else op

    return on_update(until_over, map_ops(with_choice, fault.generator(interval_s, seed)))
