"""The part of the sweep that travels with its case, and chooses each failpoint from the steps seen so far."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.core.generators.seeded import fork, shuffled
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint, LifePhase
from stormcellar.harness.servers.executors.single_node.checks import CheckResult, Checks
from stormcellar.harness.servers.executors.single_node.session import NodeSession, SetUp
from stormcellar.harness.servers.model.crash_points import (
    CrashPointQueue,
    Failpoints,
    SessionRecord,
    failpoints_at,
    seed_label,
)

SET_UPS: Final = 12
"""A session lasts at least this many times as long as its set-up."""
WORK, RECOVERY = Failpoint("work", CRASH), Failpoint("recovery", CRASH)
LATER_PHASES: Final[tuple[LifePhase, ...]] = ("tasks", "shutdown", "first start")


class SweepGuide(NamedTuple):
    """A `NodeGuide` that continues the pass with this `number`, after the `earlier` sessions. It begins
    checks for `seconds`, or for up to `longest_s` if its node starts slowly. Unless it `is_alone`, it leaves
    a bug that needs no failpoint to the rounds, which can shrink it further."""

    number: int = 0
    earlier: Sequence[SessionRecord] = ()
    seconds: float = math.inf
    longest_s: float = math.inf
    is_alone: bool = True
    ready_s: float = READY_S

    async def drive(self, session: NodeSession) -> None:
        await _Exploration(self, session).run()


class _Exploration:
    """The state of a guide during its session."""

    def __init__(self, guide: SweepGuide, session: NodeSession) -> None:
        plan = session.case.own_plan
        self._guide, self._session = guide, session
        self._number, self._seed = guide.number, plan.seed
        self._queue = CrashPointQueue(guide.earlier)
        self._failures = [spec.kind or "" for spec in plan.fault_specs if spec.name == "step"]

    async def run(self) -> None:
        session = self._session
        if (checks := await self._set_up()) is None:
            return
        try:
            await self._explore(checks)
        finally:
            session.record = replace(session.record, unseen_writes=tuple(sorted(checks.unseen_writes)))
            for pattern, reason in sorted(checks.exempted.items()):
                session.add_note(f"the sweep has used the exemption for {pattern}: {reason}")

    async def _set_up(self) -> Checks | None:
        guide = self._guide
        how = SetUp(
            guide.ready_s,
            skips_commands=any(each.lacks_commands and each.number == guide.number for each in guide.earlier),
            keeps_failure=guide.is_alone,
            try_out=None if self._queue.has_begun(guide.number) else self._try_out,
        )
        with trio.move_on_after(guide.longest_s):
            return await self._session.set_up(how)
        if not self._queue.has_begun(guide.number):
            self._session.give_up("the node starts too slowly for this --time")
        return None

    async def _try_out(self, checks: Checks) -> CheckResult:
        """Returns the first plain life that has not passed, or else a passed result. These lives show the
        steps, and the second also shows that restoring the folder undoes the work of the first."""
        results: list[CheckResult] = []
        for failpoints in (self._session.case.failpoints, (RECOVERY,)):
            result = await checks.check(failpoints)
            self._session.keep_certain(checks, result)
            if results and result.outcome == "failed":
                reason = f"it may keep data outside its folder ({result.reason})"
                return CheckResult(outcome="undecided", reason=reason)
            if result.outcome not in ("passed", "excused"):
                return result
            results.append(result)
        for result in reversed(results):
            self._learn(result)
        self._offer((Failpoint(phase, CRASH),) for phase in LATER_PHASES if phase != "tasks" or checks.tasks)
        return CheckResult()

    async def _explore(self, checks: Checks) -> None:
        guide, session = self._guide, self._session
        least_s = min(SET_UPS * session.set_up_s, guide.longest_s)
        end_s = max(time.monotonic() + guide.seconds, session.began_s + least_s)
        while time.monotonic() < end_s and (failpoints := self._queue.next(self._number, self._seed)):
            first = failpoints[0]
            branches = len(failpoints) == 1 and first.failure == CRASH and first.phase != "first start"
            result = await session.check(checks, failpoints, branches, is_thorough=self._number > 0)
            self._queue.note(self._number, session.record.checked[-1])
            if result.outcome in ("passed", "missed"):
                self._learn(result)

    def _learn(self, result: CheckResult) -> None:
        """A recovery is failed wherever it differs from the usual one. Later passes add one of its other
        steps."""
        number, seed = self._number, self._seed
        for phase, pairs in result.pairs.items():
            self._offer((failpoint,) for failpoint in failpoints_at(phase, pairs, self._failures, seed))
        seconds = failpoints_at("recovery", result.recovery, self._failures, seed)
        chosen = [failpoint for failpoint in seconds if not self._queue.has_seen(number, (failpoint,))]
        if number:
            chosen += shuffled(fork(seed, seed_label(result.failpoints)), seconds)[:1]
        self._offer((*result.failpoints, failpoint) for failpoint in chosen)

    def _offer(self, checks: Iterable[Failpoints]) -> None:
        record = self._session.record
        self._session.record = replace(record, seen=(*record.seen, *self._queue.offer(self._number, checks)))
