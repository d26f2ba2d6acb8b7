"""Plays a case on a single node, in a process of its own. That *session* sets the node up once, and then
restores its files for each check."""

from __future__ import annotations

import dataclasses
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.cluster.local.single_node import SingleNode, leave_network, parent_folders
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint, LifePhase
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.run import until_abandoned
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.definitions.database.traits import Adapts
from stormcellar.harness.hosts.agent.command import PATH as HOSTS_PATH
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.disk_space import check_space
from stormcellar.harness.servers.executors.assignment import Assignment, NodeGuide
from stormcellar.harness.servers.executors.isolated import CLEAN_UP_S, NoResult, call_isolated
from stormcellar.harness.servers.executors.single_node.analysis import Judged, summary_of
from stormcellar.harness.servers.executors.single_node.checks import CheckResult, Checks
from stormcellar.harness.servers.executors.single_node.client import Unserved
from stormcellar.harness.servers.executors.single_node.files import write_files
from stormcellar.harness.servers.executors.single_node.history import of_workload
from stormcellar.harness.servers.executors.single_node.judge import named
from stormcellar.harness.servers.executors.single_node.life import Exited
from stormcellar.harness.servers.model.crash_points import (
    Checked,
    Failpoints,
    SessionRecord,
    as_faults,
    in_words,
)
from stormcellar.harness.servers.model.failure import Place, failure_of
from stormcellar.harness.servers.model.result import CaseResult, Dropped, Timing, result_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

JOB_MAX_S: Final = 1800.0
SHUT_DOWN_S: Final = 2.0
REPEAT_TRIES: Final = 3


class SetUp(NamedTuple):
    """How a session gets a working node."""

    ready_s: float = READY_S
    skips_commands: bool = False
    keeps_failure: bool = True
    """Whether a violation without any failpoint becomes a result. Otherwise the session is only suspect."""
    try_out: Callable[[Checks], Awaitable[CheckResult]] | None = None
    """A further test that the node must pass."""


def play_on_single_node(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    """Without a guide, it checks the failpoints of the case. With one, each new cause is a proof. Raises
    `DiskAlmostFull`."""
    case, deadline, _, guide = assignment
    limit_s = JOB_MAX_S if deadline.owes_round and guide is None else min(JOB_MAX_S, deadline.seconds)
    play = partial(_play, assignment, limit_s, definition, folder)
    try:
        record, failed = call_isolated(play, limit_s + CLEAN_UP_S, check=partial(check_space, folder))
    except NoResult as error:
        record, failed = SessionRecord(0, obstacle=f"a job did not finish: {error}", is_suspect=True), ()
    if guide is None and failed:
        return replace(failed[0], session=record)
    if guide is None and not (record.checked or record.obstacle):
        return Dropped()
    status, summary = _conclusion(record, in_words(case.strikes) if guide is None else "besides the proofs")
    result = result_of(case.own_plan, Trial(case.own_plan.seed, status.value, "", summary, 0, "", ""))
    return replace(result, is_conclusive=status is not Status.UNKNOWN, session=record, proofs=failed)


def _conclusion(record: SessionRecord, when: str) -> tuple[Status, str]:
    outcomes = {each.outcome for each in record.checked}
    if record.obstacle or "undecided" in outcomes:
        return Status.UNKNOWN, record.obstacle or max(each.reason for each in record.checked)
    if outcomes <= {"missed"}:
        return Status.VACUOUS, "the node did not get to the step"
    return Status.VALID, f"no violation showed {when}"


def _play(
    assignment: Assignment, limit_s: float, definition: Definition, folder: Path
) -> tuple[SessionRecord, tuple[CaseResult, ...]]:
    if assignment.case.own_plan.cluster == "netns":
        leave_network()
        os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), HOSTS_PATH])
    session = NodeSession(assignment, definition, folder)
    trio.run(session.run, limit_s)
    abandonment.check()
    return session.results()


class NodeSession:
    """One node with the checks that are made on it. `record` has what they have covered so far."""

    def __init__(self, assignment: Assignment, definition: Definition, folder: Path) -> None:
        assert assignment.guide is None or isinstance(assignment.guide, NodeGuide)
        self.case = assignment.case
        self.record = SessionRecord(0)
        self.began_s = time.monotonic()
        self.set_up_s = 0.0
        self._guide = assignment.guide
        self._known = () if self._guide is None else assignment.known.causes
        self._definition = definition
        self._folder = folder
        self._masking = Masking(self.case.own_plan.set)
        self._stack = AsyncExitStack()
        self._failed: list[CaseResult] = []

    def results(self) -> tuple[SessionRecord, tuple[CaseResult, ...]]:
        return self._masking.within(self.record), tuple(self._failed)

    async def run(self, limit_s: float) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(until_abandoned, nursery.cancel_scope)
            nursery.cancel_scope.deadline = trio.current_time() + limit_s
            try:
                async with self._stack:
                    await (self._play_case() if self._guide is None else self._guide.drive(self))
            except* (ClusterError, OSError) as errors:
                self.give_up(str(errors.exceptions[0]), is_suspect=bool(self.record.checked))
            nursery.cancel_scope.cancel()

    async def _play_case(self) -> None:
        """Threads may take their steps in another order, and a try costs less than the set-up."""
        if (checks := await self.set_up(SetUp())) is None or self._failed:
            return
        for _ in range(REPEAT_TRIES):
            if (await self.check(checks, self.case.strikes)).outcome == "failed":
                return

    # Before the first failpoint --------------------------------------------------------------------

    async def set_up(self, how: SetUp) -> Checks | None:
        """Returns the checks of a working node, or else records the obstacle.

        A node that does not work is tried without commands, and then on a real disk. A crash on its first
        data does not count if the real disk cures it, because a server need not support files in memory."""
        plan, parents = self.case.own_plan, parent_folders()
        plain = plan if plan.workload == DUMPS else replace(plan, namespaces=0)
        if how.skips_commands:
            plan = plain
        attempts = [(plain, parent) for parent in parents]
        if plain != plan:
            attempts.insert(0, (plan, parents[0]))
        problem = ""
        failures: dict[str, tuple[Checks, CheckResult]] = {}
        for attempt, parent in attempts:
            await self._stack.aclose()
            checks = self._checks(attempt, parent)
            self._stack.push_async_callback(_shut_down, checks)
            try:
                result = await checks.set_up(how.ready_s)
                self.set_up_s = time.monotonic() - self.began_s
                if result.outcome == "passed" and how.try_out is not None:
                    result = await how.try_out(checks)
            except (Exited, Unserved, ClusterError) as error:
                problem = str(error)
                continue
            if result.outcome == "passed":
                if attempt != plan:
                    self.record = replace(self.record, lacks_commands=True)
                    self.add_note(
                        f"the sweep had a pass without commands, because the node failed with them: {problem}"
                    )
                if parent in failures:
                    self._report_unstruck(*failures[parent], how)
                return checks
            problem, failures[parent] = result.reason, (checks, result)
            is_unstruck = result.outcome == "failed" and not result.strikes
            is_first_life = is_unstruck and result.files_before is None
            if attempt == plain and (parent == parents[-1] or not is_first_life):
                what = "the node fails before any strike" if is_unstruck else "even a plain restart fails"
                self.give_up(f"{what}: {problem}")
                self._report_unstruck(checks, result, how)
                return None
        self.give_up(f"the system does not work as a single node: {problem}")
        return None

    def _report_unstruck(self, checks: Checks, result: CheckResult, how: SetUp) -> None:
        """Keeps the search from passing over a violation that has needed no strike at a step."""
        if checks.judge.finding(result.violations, ()) is not None:
            self.record = replace(self.record, is_suspect=True)
            if how.keeps_failure:
                self._keep(checks, result, "work", 0.0)

    def _checks(self, plan: Plan, parent: str) -> Checks:
        database = self._definition.create_system(plan.system, plan.set)
        if isinstance(database, Adapts):
            database.adapt(plan)
        self._masking = Masking(plan.set, lambda: str(vars(database).get("secret", "")), is_database=True)
        return Checks(
            SingleNode(database, plan.nodes[0], parent, self._stack.enter_context(ExitStack())),
            plan,
            self._masking,
            self._known,
        )

    # Checks ----------------------------------------------------------------------------------------

    async def check(
        self, checks: Checks, strikes: Failpoints, watches_recovery: bool = False, is_thorough: bool = True
    ) -> CheckResult:
        """Makes one check, records it, and keeps its files if it has shown a new cause."""
        began_s = time.monotonic()
        try:
            result = await checks.check(strikes, watches_recovery, is_thorough)
        except trio.Cancelled:
            if checks.is_overdue:
                self._note(
                    Checked(strikes, "undecided", 0.0, "the time ran out while the node did not serve")
                )
            raise
        seconds = round(time.monotonic() - began_s, 3)
        self._note(Checked(strikes, result.outcome, seconds, result.reason))
        finding = checks.judge.finding(result.violations, result.strikes)
        if finding is not None and str(finding.cause) not in checks.known:
            checks.known.add(str(finding.cause))
            self._keep(checks, result, strikes[0].phase, seconds)
        return result

    # Results ---------------------------------------------------------------------------------------

    def _note(self, checked: Checked) -> None:
        self.record = replace(self.record, checked=(*self.record.checked, checked))

    def add_note(self, note: str) -> None:
        self.record = replace(self.record, notes=(*self.record.notes, note))

    def give_up(self, obstacle: str, is_suspect: bool = False) -> None:
        self.record = replace(self.record, obstacle=obstacle, is_suspect=is_suspect or self.record.is_suspect)

    def _keep(self, checks: Checks, result: CheckResult, phase: LifePhase, seconds: float) -> None:
        """A violation that came before any failpoint is repeated by playing its whole `phase`."""
        moment = in_words(result.strikes) if result.strikes else "before any strike"
        strikes = result.strikes = result.strikes or (Failpoint(phase, CRASH),)
        violations = list(checks.judge.unaccepted(result.violations, strikes))
        summary = self._write(checks, result, [named(violation, strikes) for violation in violations])
        plan, cause = summary.plan, named(violations[0], strikes).cause
        assert cause is not None
        place = Place(moment, as_faults(strikes))
        failure = replace(failure_of(violations[0], place), cause=cause)
        trial = Trial(
            seed=plan.seed,
            status=Status.INVALID.value,
            cause=failure.name,
            summary=failure.explanation,
            operations=len(of_workload(result.history)) // 2,
            digest=summary.digest,
            replay=summary.replay,
            reason=cause,
        )
        failed = replace(
            result_of(plan, trial),
            failures=(failure,),
            trigger=moment,
            strikes=strikes,
            timing=Timing(rest_s=round(self.set_up_s + seconds, 2)),
            folder=summary.run_dir.name,
        )
        self._failed.append(failed)

    def _write(self, checks: Checks, result: CheckResult, violations: Sequence[Verdict]) -> RunSummary:
        run = RunDir(self._folder)
        if self._guide is not None:
            run = RunDir(self._folder.with_name(f"{self._folder.name}-{len(self._failed) + 1}"))
        tasks = [spec.name for spec in checks.plan.fault_specs if spec.name != "step"]
        failures = dict.fromkeys(f"step:{strike.failure}" for strike in result.strikes)
        plan = replace(checks.plan, faults=(*failures, *tasks))
        write_files(run, plan, result, checks.setup, self._masking)
        judged = Judged(tuple(result.readings), tuple(result.changed), len(result.history))
        summary = summary_of(run, plan, violations, judged)
        save(dataclasses.replace(summary, masking=self._masking))
        return summary


async def _shut_down(checks: Checks) -> None:
    with trio.CancelScope(deadline=trio.current_time() + SHUT_DOWN_S, shield=True):
        await checks.shut_down()
