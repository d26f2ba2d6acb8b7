"""Plays a case on a single node, in a process of its own. That *session* sets the node up once, and then
restores its files for each check."""

from __future__ import annotations

import dataclasses
import shutil
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import NO_RESULT
from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.cluster.local.single_node import parent_folders
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint, LifePhase
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.run import until_abandoned
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis import node_errors
from stormcellar.harness.one_run.analysis.signature import Signature
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.disk_space import check_space
from stormcellar.harness.servers.executors.acceptances import Acceptances
from stormcellar.harness.servers.executors.assignment import OVERTIME_S, Assignment, NodeGuide, Reviewer, Work
from stormcellar.harness.servers.executors.isolated import CLEAN_UP_S, NoResult, call_isolated
from stormcellar.harness.servers.executors.single_node.analysis import Judged, summary_of
from stormcellar.harness.servers.executors.single_node.checks import CheckResult, Checks
from stormcellar.harness.servers.executors.single_node.driver import Exited, Unserved, masking_for, new_node
from stormcellar.harness.servers.executors.single_node.files import write_files, write_history
from stormcellar.harness.servers.executors.single_node.history import EVICT, of_workload
from stormcellar.harness.servers.executors.single_node.judge import (
    is_defect,
    is_incidental,
    named,
    script_of,
    signature_on_node,
)
from stormcellar.harness.servers.executors.single_node.network import isolate
from stormcellar.harness.servers.model.crash_points import (
    Checked,
    Failpoints,
    SessionRecord,
    as_faults,
    in_words,
)
from stormcellar.harness.servers.model.failure import Place, failure_of
from stormcellar.harness.servers.model.result import (
    CaseResult,
    Dropped,
    FailedScript,
    Suspicion,
    Timing,
    result_of,
)
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

JOB_MAX_S: Final = 1800.0
SHUT_DOWN_S: Final = 2.0
REPEAT_TRIES: Final = 3


class _Results(NamedTuple):
    """`unshrunk` has the symptoms and the scripts of the namespaces that have failed without needing a
    failpoint."""

    record: SessionRecord
    failed: tuple[CaseResult, ...] = ()
    suspicions: tuple[Suspicion, ...] = ()
    unshrunk: tuple[tuple[str, Script], ...] = ()
    acceptances: Acceptances | None = None


class SetUp(NamedTuple):
    """How a session gets a working node."""

    ready_s: float = READY_S
    skips_commands: bool = False
    keeps_failure: bool = True
    """Whether a violation that keeps the node from working becomes a result. Otherwise the session is only
    suspect, unless that violation is a defect such as a segfault."""
    try_out: Callable[[Checks], Awaitable[CheckResult]] | None = None
    """A further test that the node must pass."""


def in_own_session(
    work: Work, assignment: Assignment, definition: Definition, folder: Path
) -> CaseResult | Dropped:
    """Calls `work` in a process of its own, and turns a hang into an obstacle. Raises `DiskAlmostFull`."""
    play, limit_s = partial(work, assignment, definition, folder), _limit_s(assignment)
    try:
        return call_isolated(play, limit_s + 2 * OVERTIME_S + CLEAN_UP_S, check=partial(check_space, folder))
    except NoResult as error:
        record = SessionRecord(0, obstacle=f"a job did not finish: {error}", is_suspect=True)
        return _outcome(assignment, _Results(record))


def _limit_s(assignment: Assignment) -> float:
    deadline = assignment.deadline
    return JOB_MAX_S if deadline.owes_round and assignment.guide is None else min(JOB_MAX_S, deadline.seconds)


def without_failure(result: CaseResult) -> CaseResult:
    """The result of a case without a guide, once its failure has turned out to be accepted."""
    record, plan = result.coverage.session, result.outline.plan
    assert record is not None
    assert plan is not None
    status, summary = _conclusion(record, "but accepted ones")
    passed = result_of(plan, Trial(plan.seed, status.value, "", summary, 0, "", ""))
    passed = passed.with_outcome(is_conclusive=status is not Status.UNKNOWN)
    return replace(passed, coverage=result.coverage, sorted=result.sorted)


def _outcome(assignment: Assignment, results: _Results) -> CaseResult | Dropped:
    case, guide, record, failed = assignment.case, assignment.guide, results.record, results.failed
    if guide is None and failed:
        return failed[0].with_coverage(session=record)
    if guide is None and not (record.checked or record.obstacle):
        return Dropped()
    status, summary = _conclusion(
        record, in_words(case.failpoints) if guide is None else "besides the proofs"
    )
    result = result_of(case.own_plan, Trial(case.own_plan.seed, status.value, "", summary, 0, "", ""))
    if results.acceptances:
        result = results.acceptances.added_to(result)
    result = result.with_outcome(is_conclusive=status is not Status.UNKNOWN, suspicions=results.suspicions)
    return replace(result, proofs=failed).with_coverage(session=record)


def _conclusion(record: SessionRecord, when: str) -> tuple[Status, str]:
    outcomes = {each.outcome for each in record.checked}
    if record.obstacle or "undecided" in outcomes:
        return Status.UNKNOWN, record.obstacle or max(each.reason for each in record.checked)
    if outcomes <= {"missed"}:
        return Status.VACUOUS, "the node did not get to the step"
    return Status.VALID, f"no violation showed {when}"


def play_on_single_node(
    assignment: Assignment, definition: Definition, folder: Path, triage: Reviewer
) -> CaseResult | Dropped:
    """Without a guide, it checks the failpoints of the case. With one, each new cause is a proof. The session
    has a thread of its own, because the experiments with its scripts need this one's network."""
    session, plan = NodeSession(assignment, definition, folder), assignment.case.own_plan
    with triage.overtime("finish a check of the sweep"), ThreadPoolExecutor(1) as thread:
        thread.submit(isolate, plan).result()
        thread.submit(trio.run, session.run, _limit_s(assignment)).result()
    abandonment.check()
    results = session.results()
    if assignment.guide is not None or plan.accept:
        for symptom, script in results.unshrunk:
            triage.take(assignment.case, script, symptom)
    return _outcome(assignment, results)


def _signed(result: CaseResult, signatures: Mapping[str, Signature]) -> CaseResult:
    failures = [replace(failure, signature=signatures[failure.name]) for failure in result.failures]
    return result.with_outcome(failures=tuple(failures))


class NodeSession:
    """One node with the checks that are made on it. `record` has what they have covered so far."""

    def __init__(self, assignment: Assignment, definition: Definition, folder: Path) -> None:
        assert assignment.guide is None or isinstance(assignment.guide, NodeGuide)
        self.case = assignment.case
        self.record = SessionRecord(0)
        self.began_s = time.monotonic()
        self.set_up_s = 0.0
        self._guide = assignment.guide
        self._known = set(() if self._guide is None else assignment.known.causes)
        self._last_words = set(assignment.known.last_words)
        self._is_red = assignment.known.is_red
        self._under_way: tuple[Checks, trio.Event] | None = None
        """The player of the present check, and the event of its end."""
        self._wanted = assignment.known.wanted
        self._unshrunk: list[tuple[str, Script]] = []
        self._acceptances = Acceptances()
        self._suspicions: list[Suspicion] = []
        self._definition = definition
        self._folder = folder
        self._masking = Masking(self.case.own_plan.set)
        self._stack = AsyncExitStack()
        self._failed: list[CaseResult] = []

    def results(self) -> _Results:
        record, unshrunk = self._masking.within(self.record), tuple(dict.fromkeys(self._unshrunk))
        return _Results(record, tuple(self._failed), tuple(self._suspicions), unshrunk, self._acceptances)

    async def run(self, limit_s: float) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(until_abandoned, nursery.cancel_scope)
            nursery.cancel_scope.deadline = trio.current_time() + limit_s + OVERTIME_S
            nursery.start_soon(self._end_after, limit_s, nursery.cancel_scope)
            try:
                async with self._stack:
                    await (self._play_case() if self._guide is None else self._guide.drive(self))
            except* (ClusterError, OSError) as errors:
                self.give_up(str(errors.exceptions[0]), is_suspect=bool(self.record.checked))
            nursery.cancel_scope.cancel()

    async def _end_after(self, limit_s: float, scope: trio.CancelScope) -> None:
        """Lets a check finish if it may turn a green search red."""
        await trio.sleep(max(0.0, limit_s))
        if self._under_way is not None and not (self._is_red or self._failed):
            checks, ended = self._under_way
            if checks.is_overdue or checks.new_anomalies(checks.latest):
                await ended.wait()
        scope.cancel()

    async def _play_case(self) -> None:
        """Threads may take their steps in another order, and a try costs less than the set-up."""
        if (checks := await self.set_up(SetUp())) is None or self.record.is_suspect:
            return
        for _ in range(REPEAT_TRIES):
            if self._failed and self._failed[0].main_cause == self._wanted:
                return
            if (await self.check(checks, self.case.failpoints)).outcome == "failed":
                return
        if not self._failed:
            write_history(
                RunDir(self._folder), checks.plan.nodes[0], checks.latest, checks.setup, self._masking
            )

    # Before the first failpoint --------------------------------------------------------------------

    async def set_up(self, how: SetUp) -> Checks | None:
        """Returns the checks of a working node, or else records the obstacle.

        A node that does not work is tried without commands, and then on a real disk. An orderly exit on its
        first data does not count if the real disk cures it, because a server need not support files in
        memory."""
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
            self._stack.push_async_callback(self._shut_down, checks)
            try:
                result = await checks.set_up(how.ready_s)
                self.set_up_s = time.monotonic() - self.began_s
                self.keep_certain(checks, result)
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
                    self._report_without_failpoint(*failures[parent], how)
                return checks
            problem, failures[parent] = result.reason, (checks, result)
            is_faultless = result.outcome == "failed" and not result.failpoints
            is_first_life = is_faultless and result.files_before is None
            if attempt == plain and (parent == parents[-1] or not is_first_life):
                what = "the node fails without any fault" if is_faultless else "even a plain restart fails"
                self.give_up(f"{what}: {problem}")
                self._report_without_failpoint(checks, result, how)
                return None
        self.give_up(f"the system does not work as a single node: {problem}")
        return None

    def _report_without_failpoint(self, checks: Checks, result: CheckResult, how: SetUp) -> None:
        """Keeps the search from passing over a violation that has needed no failpoint."""
        if checks.judge.finding(result.violations, result.failpoints) is None:
            self._count_accepted(checks, result.violations, result.failpoints)
        else:
            self.record = replace(self.record, is_suspect=True)
            if how.keeps_failure:
                self._keep(checks, result, [*result.violations, *result.incidental])

    def keep_certain(self, checks: Checks, result: CheckResult) -> None:
        """Keeps those violations of a set-up that count even if another set-up should work."""
        certain = [each for each in result.violations if is_defect(each) or is_incidental(each)]
        self._keep(checks, result, [*certain, *result.incidental])

    async def _shut_down(self, checks: Checks) -> None:
        with trio.CancelScope(deadline=trio.current_time() + SHUT_DOWN_S, shield=True):
            result = await checks.shut_down()
            if self._guide is not None or not self._failed:
                self.keep_certain(checks, result)

    def _checks(self, plan: Plan, parent: str) -> Checks:
        stack = self._stack.enter_context(ExitStack())
        node = new_node(self._definition, plan, parent, stack, self._definition.code_watch)
        self._masking = masking_for(plan, node)
        return Checks(node, plan, self._masking, self._known)

    # Checks ----------------------------------------------------------------------------------------

    async def check(
        self, checks: Checks, failpoints: Failpoints, watches_recovery: bool = False, is_thorough: bool = True
    ) -> CheckResult:
        """Makes one check, records it, and keeps its files if it has shown a new cause."""
        began_s, ended = time.monotonic(), trio.Event()
        self._under_way = checks, ended
        try:
            result = await checks.check(failpoints, watches_recovery, is_thorough)
        except trio.Cancelled:
            self._note_unfinished(checks, failpoints)
            raise
        finally:
            ended.set()
        seconds = round(time.monotonic() - began_s, 3)
        self._note(Checked(failpoints, result.outcome, seconds, result.reason))
        violations = await self._unexplained(checks, result)
        self._keep(checks, result, [*violations, *result.incidental], failpoints[0].phase, seconds)
        return result

    async def _unexplained(self, checks: Checks, result: CheckResult) -> list[Verdict]:
        """Leaves out each violation that also shows under an accepted trigger alone. If the time runs
        out meanwhile, they all count."""
        left, judge = [], checks.judge
        try:
            for violation in result.violations:
                masked, text = self._masking.within(violation), ""
                if not (checks.is_known(violation, result.failpoints) or self._wanted):
                    text = await self._accepted_alone(
                        checks, masked, judge.milder_failpoints(masked, result.failpoints)
                    )
                if text:
                    self._acceptances.add(text, signature_on_node(masked, result.failpoints).name)
                else:
                    left.append(violation)
        except trio.Cancelled:
            self._keep(checks, result, [*result.violations, *result.incidental], result.failpoints[0].phase)
            raise
        return left

    async def _accepted_alone(self, checks: Checks, violation: Verdict, milder: Sequence[Failpoints]) -> str:
        for failpoints in milder:
            for _ in range(REPEAT_TRIES):
                again = await checks.check(failpoints, is_thorough=True)
                for each in map(self._masking.within, again.violations):
                    if each.cause == violation.cause and (
                        text := checks.judge.accepted_by(each, again.failpoints)
                    ):
                        return text
        return ""

    # Results ---------------------------------------------------------------------------------------

    def _note(self, checked: Checked) -> None:
        self.record = replace(self.record, checked=(*self.record.checked, checked))

    def _note_unfinished(self, checks: Checks, failpoints: Failpoints) -> None:
        """Keeps what a check had seen when the time ran out."""
        result = checks.latest
        self._keep(checks, result, [*result.violations, *result.incidental], failpoints[0].phase)
        if checks.is_overdue:
            self._note(Checked(failpoints, "undecided", 0.0, "the time ran out while the node did not serve"))
        for each in checks.new_anomalies(result)[:1]:
            self._suspect(checks, result, f"in {each.space}, {each.sentence}", was_repeated=False)

    def _suspect(self, checks: Checks, result: CheckResult, sentence: str, was_repeated: bool) -> None:
        if self._guide is not None:
            sentence = self._masking.within(sentence)
            summary = self._write(checks, result, [Verdict(DUMPS, Status.UNKNOWN, sentence)])
            self._suspicions.append(Suspicion(sentence, summary.run_dir.name, was_repeated))

    def add_note(self, note: str) -> None:
        self.record = replace(self.record, notes=(*self.record.notes, note))

    def give_up(self, obstacle: str, is_suspect: bool = False) -> None:
        self.record = replace(self.record, obstacle=obstacle, is_suspect=is_suspect or self.record.is_suspect)

    def _keep(
        self,
        checks: Checks,
        result: CheckResult,
        violations: Sequence[Verdict],
        phase: LifePhase = "work",
        seconds: float = 0.0,
    ) -> None:
        """With a guide, each new cause gets a result of its own. Without one, the case has a single result
        with all causes. A violation that came before any failpoint is repeated by playing its whole
        `phase`."""
        moment = in_words(result.failpoints) if result.failpoints else "before any failpoint"
        if any(op.f == EVICT for op in result.history):
            moment += ", which lost the unsynced pages"
        place = Place(moment, as_faults(result.failpoints))
        suspicions, result.suspicions = result.suspicions, []
        found = checks.judge.findings(violations, result.failpoints)
        signatures = {name: signature_on_node(each, result.failpoints) for name, each in found.items()}
        self._note_for_sorting(checks, violations, result.failpoints)
        result = dataclasses.replace(result, failpoints=result.failpoints or (Failpoint(phase, CRASH),))
        last_words = {(name, each.last_words) for name, each in signatures.items() if each.last_words}
        unheard = {name for name, _ in last_words - self._last_words}
        new = [name for name in found if name not in self._known or name in unheard]
        self._last_words |= last_words
        self._known.update(new)
        checks.known.update(new)
        if self._guide is None:
            if new:
                ordered = [found[name] for name in sorted(found, key=lambda name: name != self._wanted)]
                summary = self._write(checks, result, ordered)
                self._failed = [_signed(self._failure(summary, result, ordered, place, seconds), signatures)]
            return
        for name in new:
            summary = self._write(checks, result, [found[name], *found.values()])
            self._failed.append(
                _signed(self._failure(summary, result, [found[name]], place, seconds), signatures)
            )
        for sentence in suspicions:
            self._suspect(checks, result, sentence, was_repeated=True)

    def _count_accepted(
        self, checks: Checks, violations: Sequence[Verdict], failpoints: Failpoints
    ) -> list[str]:
        """Returns the text that accepts each violation, which may be empty."""
        masked = list(map(self._masking.within, violations))
        texts = [checks.judge.accepted_by(each, failpoints) for each in masked]
        names = [signature_on_node(each, failpoints).name for each in masked]
        for text, name in set(zip(texts, names, strict=True)):
            if text:
                self._acceptances.add(text, name)
        return texts

    def _note_for_sorting(
        self, checks: Checks, violations: Sequence[Verdict], failpoints: Failpoints
    ) -> None:
        """A command without a result is left to a later job, because each of its candidates may hang."""
        for violation, text in zip(
            violations, self._count_accepted(checks, violations, failpoints), strict=True
        ):
            script = script_of(violation)
            if script and not text and not (symptom := violation.kinds[0]).startswith(NO_RESULT):
                self._unshrunk.append((symptom, script))

    def _failure(
        self,
        summary: RunSummary,
        result: CheckResult,
        violations: Sequence[Verdict],
        place: Place,
        seconds: float,
    ) -> CaseResult:
        failures = []
        for violation in violations:
            cause = named(violation, result.failpoints).cause
            assert cause is not None
            is_logged = violation.checker == node_errors.NAME
            is_misplaced = is_incidental(violation) and (is_logged or bool(place.failpoints))
            own_place = Place("even without a failpoint") if is_misplaced else place
            failures.append(replace(failure_of(violation, own_place), cause=cause))
        main = failures[0]
        trial = Trial(
            seed=summary.plan.seed,
            status=Status.INVALID.value,
            cause=main.name,
            summary=main.explanation,
            operations=len(of_workload(result.history)) // 2,
            digest=summary.digest,
            replay=summary.replay,
            reason=main.cause,
            violations={each.name: each.explanation for each in failures},
        )
        failed = replace(
            result_of(summary.plan, trial), timing=Timing(rest_s=round(self.set_up_s + seconds, 2))
        )
        commands = script_of(violations[0])
        return failed.with_outcome(failures=tuple(failures), trigger=main.place.moment).with_evidence(
            folder=summary.run_dir.name,
            script=None if commands is None else FailedScript(commands),
            failpoints=result.failpoints,
        )

    def _write(self, checks: Checks, result: CheckResult, violations: Sequence[Verdict]) -> RunSummary:
        run = RunDir(self._folder)
        if self._guide is not None:
            number = len(self._failed) + len(self._suspicions) + 1
            run = RunDir(self._folder.with_name(f"{self._folder.name}-{number}"))
        elif self._failed:  # the failpoints have shown more than the set-up
            shutil.rmtree(run.path)
        tasks = [spec.name for spec in checks.plan.fault_specs if spec.name != "step"]
        failures = dict.fromkeys(f"step:{failpoint.failure}" for failpoint in result.failpoints)
        plan = replace(checks.plan, faults=(*failures, *tasks))
        write_files(run, plan, result, checks.setup, self._masking)
        judged = Judged(tuple(result.readings), tuple(sorted(checks.incidental)), len(result.history))
        summary = summary_of(run, plan, [named(each, result.failpoints) for each in violations], judged)
        save(dataclasses.replace(summary, masking=self._masking))
        return summary
