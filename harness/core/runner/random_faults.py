"""The random faults of a system that has a failover, which follow the pace of that system.

Random targets seldom hit the leader while a majority is left, and a slow system only has time for a few
faults. So after the time limit, each fault that has not caused a failover yet is aimed at the leader once.

Last comes a kill after which the leader is restarted at once, as systemd would do. A server that returns
without its data is then still the leader, and may erase its replicas, which no failover can show.

Each of these faults could repair what the earlier ones have damaged, so the clients read everything first.
If the workload cannot do that, the quick restart comes before all other faults instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.notes import Awaiting
from stormcellar.harness.core.generators import any_of, continued, phases, sequence, sleep, time_limit
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.final import Later
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending, Wrapper
from stormcellar.harness.core.generators.order import synchronize
from stormcellar.harness.core.generators.seeded import choice, fork, uniform_int
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.interim_reads import READ_NOW
from stormcellar.harness.core.runner.pacing import Await, Pace
from stormcellar.harness.core.runner.staging import StagesFaults

LATE_HOLD_MAX_S: Final = 2.5
"""The shortest hold at the default interval."""
AFTER_TAKEOVER_S: Final = 1.0
"""For the clients to meet both the deposed leader and its successor."""
AFTER_READS_S: Final = 1.0
"""For the changes to be under way again when the next fault strikes."""

Again = Callable[[int, Sequence[Op]], Generator | None]


@runtime_checkable
class AimsAtLeaders(StagesFaults, Protocol):
    def cycles(self, interval_s: float, seed: int) -> Sequence[Generator]:
        """The random schedule of each fault."""

    def healing(self) -> Generator: ...

    def for_leaders(self) -> Sequence[str]:
        """The faults that can take a leader away for a while, and whose target the user has left open."""

    def for_quick_restart(self) -> str:
        """The item of `--faults` that may kill a leader which is then restarted at once, if there is one."""


class Paced(Wrapper, frozen=True):
    """The schedule of one fault, whose operations wait for the `pace`. An injection that had to wait comes at
    a random time after that, or else all faults would strike at the same moment."""

    pace: Pace
    injections: frozenset[str]
    interval_ns: int
    seed: int
    has_waited: bool = False
    due_ns: int = 0

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        if op.time > ctx.time:
            return Pending(op.time)
        if op.f not in self.injections:
            until_ns = self.pace.takeover_until_ns() if self.pace.absences.ends_takeover(op) else 0
            return Pending(until_ns) if ctx.time < until_ns else super().emit(ctx, op, rest)
        if ctx.time < (until_ns := self.pace.service_until_ns()):
            return Pending(until_ns, None if self.has_waited else replace(self, has_waited=True))
        if until_ns:
            self.pace.note_expiry(Awaiting.SERVICE, until_ns)
        if self.has_waited:
            due_ns = ctx.time + uniform_int(self.seed, self.interval_ns // 2 + 1)
            following = replace(self, has_waited=False, due_ns=due_ns, seed=fork(self.seed, "next"))
            return Pending(due_ns, following)
        return Pending(self.due_ns) if ctx.time < self.due_ns else super().emit(ctx, op, rest)


class Attentive(Wrapper, frozen=True):
    """Like `nemesis`, but it asks its child again after each event of the clients, which may end a wait."""

    def op(self, ctx: Context) -> Answer:
        return super().op(ctx.only_nemesis())

    def update(self, ctx: Context, event: Op) -> Generator:
        return super().update(ctx.only_nemesis(), event) if event.process == NEMESIS else self


def interval_of(plan: Plan) -> float:
    """A longer interval might keep a fault from occurring at all."""
    return min(plan.fault_interval_s, plan.time_limit_s / 2)


def paced_faults(
    plan: Plan,
    faults: AimsAtLeaders,
    again: Again,
    pace: Pace,
    history: Sequence[Op],
    seed: int,
    reads_between: bool = False,
) -> Generator:
    """The faults until the time limit, then `again` those without an effect, and last those at the leader.
    If it `reads_between`, it emits `READ_NOW` before each of the last."""
    injections = frozenset[str]().union(*[fault.begins for fault in faults.requested])
    interval_s = interval_of(plan)

    def paced(schedule: Generator, name: str) -> Generator:
        return Paced(schedule, pace, injections, round(interval_s * 1e9), fork(seed, f"pace {name}"))

    def paced_again(tries: int, events: Sequence[Op]) -> Generator | None:
        retries = again(tries, events)
        return retries and phases(paced(retries, f"again {tries}"), Await(pace.takeover_until_ns))

    cycles = [paced(cycle, str(number)) for number, cycle in enumerate(faults.cycles(interval_s, seed))]
    planned = phases(
        time_limit(plan.time_limit_s, any_of(*cycles)),
        late_faults_held(plan, faults.requested, history),
        Await(pace.takeover_until_ns),
    )
    serving = phases(
        pace.wait(Awaiting.SERVICE, pace.service_until_ns),
        pace.wait(Awaiting.NAME_OF_LEADER, pace.name_until_ns),
    )
    before = phases(faults.healing(), serving)
    if reads_between:
        before = phases(before, READ_NOW, sleep(AFTER_READS_S))
    aimed = [Later(partial(_if_owed, fault, faults, pace, before, seed)) for fault in faults.for_leaders()]
    others = phases(continued(planned, paced_again), *aimed)
    if not (kill := faults.for_quick_restart()):
        return others
    quick = partial(_quick_restart, kill, faults, pace, fork(seed, "quick restart"))
    if reads_between:
        return phases(others, Later(partial(quick, before)))
    return phases(sleep(AFTER_READS_S), Later(partial(quick, serving)), others)


def late_faults_held(plan: Plan, requested: Sequence[RequestedFault], history: Sequence[Op]) -> Generator:
    """Holds a fault that has only just begun at the time limit, unless it has had another turn."""

    def hold() -> Generator | None:
        entries = ledger(history, requested)
        had_turn = {(entry.fault, entry.asked) for entry in entries if entry.healed_s and entry.observed}
        now_s = history[-1].time / 1e9 if history else 0.0
        for entry in entries:
            if (
                entry.applied_s is None
                or entry.healed_s is not None
                or (entry.fault, entry.asked) in had_turn
            ):
                continue
            if now_s - entry.applied_s < interval_of(plan) / 4:
                return sleep(min(plan.fault_interval_s / 4, LATE_HOLD_MAX_S))
        return None

    return synchronize(Later(hold))


def _if_owed(fault: str, faults: AimsAtLeaders, pace: Pace, before: Generator, seed: int) -> Generator | None:
    if pace.has_waited_in_vain or any(failover.fault == fault for failover in pace.absences.failovers):
        return None

    def strike(leader: str) -> Generator:
        injection = faults.strike(fault, [leader], fork(seed, fault))
        return phases(*injection, Await(pace.takeover_until_ns), sleep(AFTER_TAKEOVER_S))

    return _at_leader(strike, before, pace, seed)


def _quick_restart(
    fault: str, faults: AimsAtLeaders, pace: Pace, seed: int, before: Generator
) -> Generator | None:
    def strike(leader: str) -> Generator:
        injection, healing = faults.strike(fault, [leader], seed, briefly=True), faults.undo(fault, True)
        return phases(
            *injection, healing, pace.wait(Awaiting.SERVICE, pace.service_until_ns), sleep(AFTER_TAKEOVER_S)
        )

    return _at_leader(strike, before, pace, seed)


def _at_leader(
    strike: Callable[[str], Generator], before: Generator, pace: Pace, seed: int
) -> Generator | None:
    """Chooses the leader when the operations `before` are complete."""
    absences = pace.absences

    def aimed() -> Generator | None:
        leaders = sorted(absences.leaders)
        return strike(choice(fork(seed, "leader"), leaders)) if leaders else None

    if not (absences.has_had_leader or absences.leaders):
        return None
    return phases(before, sequence(Later(aimed)))
