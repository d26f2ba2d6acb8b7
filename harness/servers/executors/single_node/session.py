"""One job of a sweep, and the repetition of a finding. Each sets a node up, in a process of its own."""

from __future__ import annotations

import json
import math
import os
import shlex
import time
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.sides import SIDES
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.cluster.local.single_node import SingleNode, leave_network, parent_folders
from stormcellar.harness.core.generators.seeded import fork, shuffled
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
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.disk_space import check_space
from stormcellar.harness.servers.executors.cluster.run import Deadline, Dropped, Found, Ran, Timing
from stormcellar.harness.servers.executors.isolated import CLEAN_UP_S, NoResult, call_isolated
from stormcellar.harness.servers.executors.single_node.checks import CheckResult, Checks
from stormcellar.harness.servers.executors.single_node.client import Unserved
from stormcellar.harness.servers.executors.single_node.files import write_files
from stormcellar.harness.servers.executors.single_node.life import Exited
from stormcellar.harness.servers.model.crash_points import (
    Checked,
    CrashPointQueue,
    Failpoints,
    SweepRecord,
    strikes_at,
)
from stormcellar.harness.servers.strategies.sweep.report import SIDES_FILE, in_words

SET_UPS: Final = 12
"""A job lasts at least this many times as long as its set-up."""
JOB_MAX_S: Final = 1800.0
SHUT_DOWN_S: Final = 2.0
REPEAT_TRIES: Final = 3
WORK, RECOVERY = Failpoint("work", CRASH), Failpoint("recovery", CRASH)
LATER_PHASES: Final[tuple[LifePhase, ...]] = ("tasks", "shutdown", "first start")


class Order(NamedTuple):
    """A job of the pass with this `number`, after the `earlier` ones. It begins checks for `seconds`, or for
    up to `longest_s` if its node starts slowly. `known` are the causes that the search has. Unless it
    `is_alone`, it leaves a bug that needs no strike to the rounds, which can shrink it."""

    plan: Plan
    number: int = 0
    earlier: Sequence[SweepRecord] = ()
    known: Sequence[str] = ()
    seconds: float = math.inf
    longest_s: float = math.inf
    is_alone: bool = True
    ready_s: float = READY_S


class Swept(NamedTuple):
    record: SweepRecord
    found: tuple[Found, ...] = ()


def sweep_isolated(order: Order, deadline: Deadline, definition: Definition, folder: Path) -> Swept:
    """Leaves each finding in a folder beside `folder`. Raises `DiskAlmostFull`."""
    return _isolated(order, None, Deadline(deadline.seconds), definition, folder)


def repeat_isolated(
    rounds: ServerCase, deadline: Deadline, definition: Definition, folder: Path
) -> Ran | Dropped:
    """Plays the strikes of a finding on a new node, and leaves its files in `folder` if it fails."""
    record, found = _isolated(Order(rounds.own_plan), rounds.strikes, deadline, definition, folder)
    if found:
        return found[0].ran
    outcomes = {each.outcome for each in record.checked}
    if not (outcomes or record.obstacle):
        return Dropped()
    if record.obstacle or "undecided" in outcomes:
        status, summary = Status.UNKNOWN, record.obstacle or max(each.reason for each in record.checked)
    elif outcomes == {"missed"}:
        status, summary = Status.VACUOUS, "the node did not get to the step"
    else:
        status, summary = Status.VALID, f"no violation showed {in_words(rounds.strikes)}"
    trial = Trial(rounds.own_plan.seed, status.value, "", summary, 0, "", "")
    return Ran(trial, is_conclusive=status is not Status.UNKNOWN)


def _isolated(
    order: Order, strikes: Failpoints | None, deadline: Deadline, definition: Definition, folder: Path
) -> Swept:
    limit_s = JOB_MAX_S if deadline.owes_round else min(JOB_MAX_S, deadline.seconds)
    play = partial(_play, order, strikes, limit_s, definition, folder)
    try:
        return call_isolated(play, limit_s + CLEAN_UP_S, check=partial(check_space, folder))
    except NoResult as error:
        return Swept(SweepRecord(order.number, obstacle=f"a job did not finish: {error}", is_suspect=True))


def _play(
    order: Order, strikes: Failpoints | None, limit_s: float, definition: Definition, folder: Path
) -> Swept:
    job = _Job(order, definition, folder, strikes)
    trio.run(job.run, limit_s)
    abandonment.check()
    return job.result()


class _Job:
    """With `repeated` strikes, it only plays those."""

    def __init__(
        self, order: Order, definition: Definition, folder: Path, repeated: Failpoints | None
    ) -> None:
        self._order = order
        self._definition = definition
        self._folder = folder
        self._repeated = repeated
        self._queue = CrashPointQueue(order.earlier)
        self._failures = [spec.kind or "" for spec in order.plan.fault_specs if spec.name == "step"]
        self._masking = Masking(order.plan.set)
        self._record = SweepRecord(order.number)
        self._found: list[Found] = []
        self._began_s = time.monotonic()
        self._set_up_s = 0.0

    def result(self) -> Swept:
        return Swept(self._masking.within(self._record), tuple(self._found))

    async def run(self, limit_s: float) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(until_abandoned, nursery.cancel_scope)
            nursery.cancel_scope.deadline = trio.current_time() + limit_s
            try:
                async with AsyncExitStack() as stack:
                    await self._sweep(stack)
            except* (ClusterError, OSError) as errors:
                self._give_up(str(errors.exceptions[0]), is_suspect=bool(self._record.checked))
            nursery.cancel_scope.cancel()

    async def _sweep(self, stack: AsyncExitStack) -> None:
        if self._order.plan.cluster == "netns":
            leave_network()
            os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), HOSTS_PATH])
        checks = None
        with trio.move_on_after(self._order.longest_s) as scope:
            checks = await self._working_node(stack)
        if scope.cancelled_caught and not self._queue.has_begun(self._order.number):
            self._give_up("the node starts too slowly for this --time")
        if checks is None or (self._repeated and self._found):
            return
        try:
            await (self._repeat(checks, self._repeated) if self._repeated else self._explore(checks))
        finally:
            self._record = replace(self._record, unseen_writes=tuple(sorted(checks.unseen_writes)))
            if len(checks.resting) < checks.plan.namespaces:
                self._add_note("the sweep has left out the dumps that change at a plain restart")

    # Before the first strike -----------------------------------------------------------------------

    async def _working_node(self, stack: AsyncExitStack) -> Checks | None:
        """A node that does not work is tried without commands, and then on a real disk. A crash on its first
        data does not count if the real disk cures it, because a server need not support files in memory."""
        plan, parents = self._order.plan, parent_folders()
        plain = plan if plan.workload == DUMPS else replace(plan, namespaces=0)
        if any(each.lacks_commands and each.number == self._order.number for each in self._order.earlier):
            plan = plain
        attempts = [(plain, parent) for parent in parents]
        if plain != plan:
            attempts.insert(0, (plan, parents[0]))
        problem = ""
        failures: dict[str, tuple[Checks, CheckResult]] = {}
        for attempt, parent in attempts:
            await stack.aclose()
            checks = self._checks(attempt, parent, stack)
            stack.push_async_callback(_shut_down, checks)
            try:
                result = await self._try_out(checks)
            except (Exited, Unserved, ClusterError) as error:
                problem = str(error)
                continue
            if result.outcome == "passed":
                if attempt != plan:
                    self._record = replace(self._record, lacks_commands=True)
                    self._add_note(
                        f"the sweep had a pass without commands, because the node failed with them: {problem}"
                    )
                if parent in failures:
                    self._report_unstruck(*failures[parent])
                return checks
            problem, failures[parent] = result.reason, (checks, result)
            is_unstruck = result.outcome == "failed" and not result.strikes
            is_first_life = is_unstruck and result.files_before is None
            if attempt == plain and (parent == parents[-1] or not is_first_life):
                what = "the node fails before any strike" if is_unstruck else "even a plain restart fails"
                self._give_up(f"{what}: {problem}")
                self._report_unstruck(checks, result)
                return None
        self._give_up(f"the system does not work as a single node: {problem}")
        return None

    def _report_unstruck(self, checks: Checks, result: CheckResult) -> None:
        """Keeps the search from passing over a violation that has needed no strike at a step."""
        if (finding := checks.judge.finding(result.violations, ())) is not None:
            self._record = replace(self._record, is_suspect=True)
            if self._order.is_alone:
                self._keep(checks, finding, result, "work", 0.0)

    def _checks(self, plan: Plan, parent: str, stack: AsyncExitStack) -> Checks:
        database = self._definition.create_system(plan.system, plan.set)
        if isinstance(database, Adapts):
            database.adapt(plan)
        self._masking = Masking(plan.set, lambda: str(vars(database).get("secret", "")), is_database=True)
        return Checks(
            SingleNode(database, plan.nodes[0], parent, stack.enter_context(ExitStack())),
            plan,
            self._masking,
            self._order.known,
        )

    async def _try_out(self, checks: Checks) -> CheckResult:
        """Returns the first plain life that has not passed, or else any. These lives show the steps, and the
        second also shows that restoring the folder undoes the work of the first."""
        result = await checks.set_up(self._order.ready_s)
        self._set_up_s = time.monotonic() - self._began_s
        if result.outcome != "passed" or self._repeated or self._queue.has_begun(self._order.number):
            return result
        results = []
        for strike in (WORK, RECOVERY):
            results.append(await checks.check((strike,)))
            if strike.phase == "recovery" and results[-1].outcome == "failed":
                reason = results[-1].reason
                return CheckResult(
                    outcome="undecided", reason=f"it may keep data outside its folder ({reason})"
                )
            if results[-1].outcome not in ("passed", "excused"):
                return results[-1]
        for each in reversed(results):
            self._learn(each)
        self._offer((Failpoint(phase, CRASH),) for phase in LATER_PHASES if phase != "tasks" or checks.tasks)
        return result

    # Checks ----------------------------------------------------------------------------------------

    async def _explore(self, checks: Checks) -> None:
        order = self._order
        end_s = max(
            time.monotonic() + order.seconds, self._began_s + min(SET_UPS * self._set_up_s, order.longest_s)
        )
        while time.monotonic() < end_s and (strikes := self._queue.next(order.number, order.plan.seed)):
            result = await self._check(checks, strikes, is_thorough=order.number > 0)
            if result.outcome in ("passed", "missed"):
                self._learn(result)

    async def _repeat(self, checks: Checks, strikes: Failpoints) -> None:
        """Threads may take their steps in another order, and a try costs less than the set-up."""
        for _ in range(REPEAT_TRIES):
            if (await self._check(checks, strikes, is_thorough=True)).outcome == "failed":
                return

    async def _check(self, checks: Checks, strikes: Failpoints, is_thorough: bool) -> CheckResult:
        began_s, first = time.monotonic(), strikes[0]
        branches = len(strikes) == 1 and first.failure == CRASH and first.phase != "first start"
        try:
            result = await checks.check(strikes, branches and not self._repeated, is_thorough)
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
            self._keep(checks, finding, result, first.phase, seconds)
        return result

    def _learn(self, result: CheckResult) -> None:
        """A recovery is struck wherever it differs from the usual one. Later passes add one of its other
        steps."""
        number, seed = self._order.number, self._order.plan.seed
        for phase, pairs in result.pairs.items():
            self._offer((strike,) for strike in strikes_at(phase, pairs, self._failures, seed))
        seconds = strikes_at("recovery", result.recovery, self._failures, seed)
        chosen = [strike for strike in seconds if not self._queue.has_seen(number, (strike,))]
        if number:
            chosen += shuffled(fork(seed, str(result.strikes)), seconds)[:1]
        self._offer((*result.strikes, strike) for strike in chosen)

    # Results ---------------------------------------------------------------------------------------

    def _offer(self, checks: Iterable[Failpoints]) -> None:
        new = self._queue.offer(self._order.number, checks)
        self._record = replace(self._record, seen=(*self._record.seen, *new))

    def _note(self, checked: Checked) -> None:
        self._queue.note(self._order.number, checked)
        self._record = replace(self._record, checked=(*self._record.checked, checked))

    def _add_note(self, note: str) -> None:
        self._record = replace(self._record, notes=(*self._record.notes, note))

    def _give_up(self, obstacle: str, is_suspect: bool = False) -> None:
        self._record = replace(
            self._record, obstacle=obstacle, is_suspect=is_suspect or self._record.is_suspect
        )

    def _keep(
        self, checks: Checks, finding: Verdict, result: CheckResult, phase: LifePhase, seconds: float
    ) -> None:
        """A finding that came before any strike is repeated by playing its whole `phase`."""
        trigger = in_words(result.strikes) if result.strikes else "before any strike"
        result.strikes = result.strikes or (Failpoint(phase, CRASH),)
        folder = self._folder
        if not self._repeated:
            folder = folder.with_name(f"{folder.name}-{len(self._found) + 1}")
        tasks = [spec.name for spec in checks.plan.fault_specs if spec.name != "step"]
        failures = dict.fromkeys(f"step:{strike.failure}" for strike in result.strikes)
        plan = replace(checks.plan, faults=(*failures, *tasks))
        write_files(RunDir(folder), plan, result, checks.setup, self._masking)
        if SIDES in finding.details:
            (folder / SIDES_FILE).write_text(json.dumps(finding.details[SIDES]))
        replay, cause = shlex.join(["harness", "replay", str(folder)]), finding.cause
        operations = len(result.history) // 2
        trial = Trial(
            plan.seed, Status.INVALID.value, str(cause), finding.summary, operations, "", replay, reason=cause
        )
        timing = Timing(rest_s=round(self._set_up_s + seconds, 2))
        ran = Ran(trial, timing, plan=plan, trigger=trigger, strikes=result.strikes)
        self._found.append(Found(ran, folder.name))


async def _shut_down(checks: Checks) -> None:
    with trio.CancelScope(deadline=trio.current_time() + SHUT_DOWN_S, shield=True):
        await checks.shut_down()
