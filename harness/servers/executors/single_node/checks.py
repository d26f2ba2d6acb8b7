"""Plays checks on a single node.

A check restores the node's files and the client's past, and lets the node live until its failpoint. Then the
node is killed and started again, and must have all that it has acknowledged. Files are only copied while the
node is down, so each state is one that a real kill has left.

Each life is judged when it ends, and the namespaces when the check does. A violation that needs no failpoint
and leaves the node working is *incidental*. It is reported, but does not fail the check, so that the other
failpoints still get their turn.

A node whose first start was interrupted has no data yet, so it only earns a note if it does not come up. A
recovery may take `--recovery-limit`, ten times its usual time or 15 seconds, whichever is longest. Even then
it is only a finding if a node with sound files recovers quickly right afterwards, because the machine may be
busy. Otherwise the search is unknown.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.controls import CONTROLS
from stormcellar.checkers.dumps.namespaces import REPETITIONS, Anomaly
from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.saved_folder import SavedFolder
from stormcellar.harness.cluster.local.single_node import Detail, SingleNode
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.step_failures import (
    CRASH,
    MAY_END_NODE,
    OPEN,
    READ,
    SHORT_WRITE,
    STOP,
    Failpoint,
    LifePhase,
)
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.signature import fatal_command
from stormcellar.harness.one_run.assembly.survival import is_survived
from stormcellar.harness.servers.executors.single_node.client import NodeClient, Past
from stormcellar.harness.servers.executors.single_node.driver import Ending, Exited, NodeDriver, Unserved
from stormcellar.harness.servers.executors.single_node.history import (
    DISARM,
    KILL,
    SET_UP,
    Reading,
    last_life,
    of_workload,
)
from stormcellar.harness.servers.executors.single_node.judge import (
    COMMAND,
    NOT_SERVING,
    NodeJudge,
    as_incidental,
    is_defect,
    named,
    of_anomaly,
    while_running,
    workload_for,
)
from stormcellar.harness.servers.executors.single_node.life import CHANGES_AFTER, Life
from stormcellar.harness.servers.model.crash_points import Failpoints, Outcome, StepPair
from stormcellar.harness.statements.node_steps import SYNC
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FIRST_CHANGES: Final = 7
CHANGES: Final = 36
"""In the phase `work`. A plan's `min_operations` are added to both."""
BRANCHES_MAX: Final = 6
LIMIT_MIN_S: Final = 15.0
LIMIT_STARTS: Final = 10
"""A recovery may take this many times as long as the usual one, and at least `LIMIT_MIN_S`."""


class Saved(NamedTuple):
    """The state of a node that is down, and of its client."""

    files: SavedFolder
    past: Past


@dataclass
class CheckResult:
    """The outcome of one check. `failpoints` are those that have happened, and `files` are as the last one
    has left them. `pairs` are the steps before any failpoint, and `recovery` those after the last."""

    failpoints: Failpoints = ()
    outcome: Outcome = "passed"
    reason: str = ""
    verdicts: list[Verdict] = field(default_factory=list)
    incidental: list[Verdict] = field(default_factory=list)
    suspicions: list[str] = field(default_factory=list)
    """What has gone wrong in a namespace, but not when its script was played again."""
    pairs: dict[LifePhase, list[StepPair]] = field(default_factory=dict)
    recovery: Sequence[StepPair] = ()
    history: Sequence[Op] = ()
    logs: list[bytes] = field(default_factory=list)
    files: SavedFolder | None = None
    files_before: SavedFolder | None = None
    """Those with which the life of the first failpoint began."""
    readings: list[Reading] = field(default_factory=list)

    @property
    def violations(self) -> list[Verdict]:
        return [each for each in self.verdicts if each.status is Status.INVALID]


class Checks:
    """The player of the checks on one node. `known` are the causes that need no further proof. `incidental`
    has the namespaces and symptoms that need no failpoint. The methods raise `ClusterError` and OSError."""

    def __init__(self, node: SingleNode, plan: Plan, masking: Masking, known: Collection[str]) -> None:
        workload = workload_for(plan)
        self.plan = plan
        self.judge = NodeJudge(plan, workload, masking)
        self.known = set(known)
        self.incidental: set[tuple[str, str]] = set()
        self._incidental_causes: set[str] = set()
        self._repeated: set[str] = set()
        """The symptoms of the suspicions that have been played again."""
        self.exempted: dict[str, str] = {}
        self.unseen_writes: set[str] = set()
        self.setup = ServerSetup("", {})
        self.latest = CheckResult()
        """What the latest check has seen so far."""
        self._node, self._driver = node, NodeDriver(node)
        self._relies_on_syncs = is_survived(node.database, "power", plan.workload)
        self._client = NodeClient(self._driver, plan, workload)
        self.tasks = [fault for fault in plan.own_faults if fault.name in plan.faults]
        self._saved: dict[LifePhase, Saved] = {}
        """The state from which the node gets to each phase."""
        self._branches: dict[Failpoint, tuple[Saved, bytes]] = {}
        """The states and the logs after the latest first failpoints, from which a second one can begin."""
        self._first_start_s = self._start_s = 0.0
        self._recovering_since_s: float | None = None

    async def set_up(self, limit_s: float) -> CheckResult:
        """Gives the node its first data, and checks a plain restart. Raises `Exited` and `Unserved` if it
        does not start, or refuses those data. A crash on them is a violation."""
        await self._node.prepare()
        self._saved["first start"] = self._save()
        result, began_s = CheckResult(), trio.current_time()
        try:
            async with self._life(result, limit_s) as life:
                await life.start()
                self._first_start_s = trio.current_time() - began_s
                await self._give_first_data(life, limit_s)
        except (Exited, Unserved, ClusterError):
            if not self._first_start_s:  # it may simply not run as a single node
                result.verdicts = list(filter(is_defect, result.verdicts))
            result.verdicts += result.incidental
            if not result.violations:
                await self._repeat_suspects(result)
            if not result.violations:
                raise
        self._saved["recovery"] = self._save()
        result.files = self._saved["recovery"].files
        if result.violations:
            return _concluded(result)
        if self.plan.namespaces and self.plan.workload != DUMPS:  # if it fails, it is tried without them
            limit_s = min(limit_s, max(LIMIT_MIN_S / 3, LIMIT_STARTS * self._first_start_s))
        result.failpoints, began_s = (Failpoint("work", CRASH),), trio.current_time()
        try:
            async with self._life(result, limit_s) as life:
                await life.start()
                await life.insist(partial(self._read, result))
                self._start_s = trio.current_time() - began_s
                await life.stop()
                if not result.violations and (exit := self._node.exit()) and exit.is_crash_in_shutdown:
                    result.failpoints = (Failpoint("shutdown", CRASH),)
        except Exited as exited:
            result.outcome, result.reason = "excused", str(exited)
        except Unserved:
            await self._repeat_suspects(result)
            if not result.violations:
                raise
            return _concluded(result)
        self._saved["work"] = self._saved["tasks"] = self._saved["shutdown"] = self._save()
        return await self._conclude(result)

    async def check(
        self, failpoints: Failpoints, watches_recovery: bool = False, is_thorough: bool = False
    ) -> CheckResult:
        """If it `is_thorough`, a change after the recovery must survive another crash, and the syncs of
        the recovery are watched, too."""
        result, is_first = CheckResult(), failpoints[0].phase == "first start"
        saved = self._saved[failpoints[0].phase]
        result.files_before, self.latest = saved.files, result
        if len(failpoints) > 1 and failpoints[0] in self._branches:
            saved, log = self._branches[failpoints[0]]
            result.failpoints, result.logs = failpoints[:1], [log]
        self._restore(saved)
        try:
            for failpoint in failpoints[len(result.failpoints) :]:
                await self._live_until(failpoint, result)
                if result.outcome == "missed":
                    return await self._conclude(result)
                saved = self._save()
                if len(result.failpoints) == 1 and (watches_recovery or len(failpoints) > 1):
                    self._branches[failpoint] = saved, result.logs[0]
                    self._branches = dict(list(self._branches.items())[-BRANCHES_MAX:])
            result.files = saved.files
            detail: Detail = "syncs" if is_thorough else "changes"
            await self._recover(result, detail if watches_recovery else "nothing", is_first)
            if not result.violations and (is_thorough or is_first or failpoints[-1].failure == SHORT_WRITE):
                await self._recover(result)
        except Exited as exited:
            result.outcome, result.reason = "excused", str(exited)
        except Unserved as unserved:
            await self._note_silence(result, str(unserved))
        self._recovering_since_s = None
        return await self._conclude(result)

    @property
    def is_overdue(self) -> bool:
        """Whether the present recovery has already taken suspiciously long."""
        since_s = self._recovering_since_s
        return since_s is not None and trio.current_time() - since_s > self._limit_s / 2

    def new_anomalies(self, result: CheckResult) -> list[Anomaly]:
        """Those that are neither incidental, nor known, nor accepted."""
        return [
            each
            for each in self.judge.anomalies(result.history)
            if (each.space, each.symptom) not in self.incidental
            and not self.is_known(of_anomaly(each, result.history), result.failpoints)
        ]

    async def shut_down(self) -> CheckResult:
        """Lets the server remove what its kills have left outside its folder, such as shared memory."""
        result = CheckResult((Failpoint("shutdown", CRASH),))
        if "work" in self._saved:
            self._restore(self._saved["work"])
            with suppress(Exited, Unserved):
                async with self._life(result, self._patience_s) as life:
                    await life.start()
                    await life.stop()
        return result

    # Lives -----------------------------------------------------------------------------------------

    @property
    def _limit_s(self) -> float:
        usual_s = max(self._start_s, self._first_start_s)
        return max(LIMIT_MIN_S, self.plan.recovery_limit_s, LIMIT_STARTS * usual_s)

    @property
    def _patience_s(self) -> float:
        """For a node that need not serve."""
        return 1.0 + 2 * self._start_s

    @asynccontextmanager
    async def _life(
        self, result: CheckResult, limit_s: float, failpoint: Failpoint | None = None
    ) -> AsyncIterator[Life]:
        life = Life(self._driver, self._client, limit_s, failpoint, self._relies_on_syncs)
        try:
            yield life
        except (Unserved, ClusterError):
            await self._driver.await_fate()
            raise
        finally:
            ending = self._driver.kill()
            self._client.note(KILL)
            await self._driver.disconnect()
            result.logs.append(self._node.output())
            result.history = self._client.past.history
            self._judge_life(result, ending, failpoint if life.has_fired() else None)

    def _judge_life(self, result: CheckResult, ending: Ending, fired: Failpoint | None) -> None:
        exit, deaths = ending
        failpoints, may_exit = result.failpoints, self._owes_nothing(result)
        if fired is not None:
            failpoints, may_exit = (*failpoints, fired), may_exit or fired.failure in MAY_END_NODE
            if exit is not None and not exit.is_crash_in_shutdown and (exit.is_from_outside or not may_exit):
                exit = None  # the failpoint itself has ended it
        has_worked = exit is None or self._driver.is_stopping or (fired is not None and fired.failure == STOP)
        for violation in self.judge.life(self._node.run_dir, exit, failpoints, may_exit, deaths):
            if violation.checker == node_crashes.NAME:
                violation.details[COMMAND] = fatal_command(last_life(result.history))
            if has_worked and not _has_step(failpoints):
                self._incidental_causes.add(str(violation.cause))
            is_harmless = has_worked or violation.checker != node_crashes.NAME
            if is_harmless and str(violation.cause) in self._incidental_causes:
                result.incidental.append(as_incidental(violation))
            else:
                result.verdicts.append(violation)

    async def _give_first_data(self, life: Life, limit_s: float) -> None:
        self._client.note(SET_UP)
        with trio.move_on_after(limit_s) as scope:
            await self._node.running.once()
        if scope.cancelled_caught:
            raise Unserved(f"its set-up took more than {limit_s:g} s")
        self.setup = await self._node.setup()
        for _ in range(self.plan.namespaces):
            await self._client.fill()
        await life.change(FIRST_CHANGES + self.plan.min_operations)

    async def _live_until(self, failpoint: Failpoint, result: CheckResult) -> None:
        """After its failpoint, a node may exit or refuse, but it must not serve wrong data."""
        problem: Exception | None = None
        async with self._life(result, self._limit_s, failpoint) as life:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(life.watch, nursery.cancel_scope, self._patience_s)
                try:
                    await self._play_phases(life, failpoint)
                    if life.has_fired() and await life.carry_on():
                        await self._read(result, is_harmed=True)
                except (Exited, Unserved, ClusterError) as error:
                    problem = error
                    await self._driver.await_fate()
                nursery.cancel_scope.cancel()
            exit = self._node.exit()
        if problem is not None and (isinstance(problem, ClusterError) or not life.has_fired()):
            raise problem
        if exit is not None and not life.has_fired() and not self._driver.is_stopping:
            raise Exited(exit)
        if not result.failpoints:
            result.pairs = life.pairs
        if failpoint.step and not life.has_fired():
            result.outcome = "missed"
            return
        if failpoint.step:
            self._client.note(DISARM, bit=True)
        result.failpoints += (failpoint,)

    async def _play_phases(self, life: Life, failpoint: Failpoint) -> None:
        detail = _detail_for(failpoint)
        if failpoint.phase in ("first start", "recovery"):
            async with life.phase(failpoint.phase):
                await life.start(detail)
            return
        self._node.ask_tracer("begin_phase", target=None)
        await life.start(detail)
        if failpoint.phase == "shutdown":
            await life.change(FIRST_CHANGES)
        elif failpoint.phase == "tasks":
            await life.change(CHANGES_AFTER)
        async with life.phase(failpoint.phase):
            await self._play_phase(life, failpoint.phase, self.tasks)
        if not failpoint.step:
            self.unseen_writes |= self._node.unseen_writes()

    async def _play_phase(self, life: Life, phase: LifePhase, tasks: Sequence[OwnFault]) -> None:
        if phase == "shutdown":
            await life.stop()
        elif phase == "tasks":
            await life.work(0, tasks)
        else:
            await life.work(CHANGES + self.plan.min_operations)

    async def _recover(self, result: CheckResult, detail: Detail = "nothing", is_new: bool = False) -> None:
        limit_s = self._patience_s + 2 * self._first_start_s
        if not (is_new or self.is_known(NOT_SERVING, result.failpoints)):
            limit_s, self._recovering_since_s = self._limit_s, trio.current_time()
        async with self._life(result, limit_s) as life:
            async with life.phase("recovery"):
                await life.start(detail)
            result.recovery = result.recovery or life.pairs["recovery"]
            if is_new:
                await self._set_up_again(limit_s)
                await life.change(FIRST_CHANGES)
            await life.insist(partial(self._read, result))
            await self._add_controls()
            if not result.violations:
                await life.change(1)

    async def _set_up_again(self, limit_s: float) -> None:
        self._client.note(SET_UP)
        try:
            with trio.fail_after(limit_s):
                await self._node.running.once()
        except (ClusterError, trio.TooSlowError) as error:
            raise Unserved(str(error) or "its set-up did not finish") from None

    async def _read(self, result: CheckResult, is_harmed: bool = False) -> None:
        result.readings.append(await self._client.read_back())
        verdicts = self.judge.history(self._client.past.history)
        if is_harmed:
            verdicts = [while_running(each) for each in verdicts if each.status is Status.INVALID]
        result.verdicts += verdicts
        await self._client.dump(self._client.past.spaces)

    async def _add_controls(self) -> None:
        """Plays each interrupted script again, for as long as its namespace seems to have lost something."""
        client = self._client
        names, client.past = client.past.interrupted, client.past._replace(interrupted=())
        for name in names:
            for _ in range(CONTROLS):
                space = self.judge.namespaces(client.past.history)[name]
                if not space.has_acknowledged or (space.controls and not space.needs_control):
                    break
                with suppress(Unserved):  # the next change shows whether the node still serves
                    await client.add_control(name, space.executed)

    def _save(self) -> Saved:
        return Saved(self._driver.save(), self._client.past)

    def _restore(self, saved: Saved) -> None:
        files, self._client.past = saved
        self._driver.restore(files)

    # Telling a bug from bad luck -------------------------------------------------------------------

    def is_known(self, violation: Verdict, failpoints: Failpoints) -> bool:
        """Whether it has been reported, or is accepted."""
        return str(named(violation, failpoints).cause) in self.known or not self.judge.finding(
            [violation], failpoints
        )

    def _owes_nothing(self, result: CheckResult) -> bool:
        """An operator can empty the folder of a node whose first start was interrupted."""
        if not (result.failpoints and result.failpoints[0].phase == "first start"):
            return False
        has_commands = any(space.has_acknowledged for space in self.judge.namespaces(result.history).values())
        return not (has_commands or any(op.type == "ok" for op in of_workload(result.history)))

    async def _note_silence(self, result: CheckResult, reason: str) -> None:
        """It only counts if the same machine lets a node with sound files recover quickly."""
        if self._owes_nothing(result) or not self.plan.recovery_limit_s:
            result.outcome, result.reason = "excused", reason
        elif result.failpoints and self.is_known(NOT_SERVING, result.failpoints):
            result.verdicts.append(replace(NOT_SERVING, summary=f"the node did not serve: {reason}"))
        elif result.failpoints and await self._recovers_quickly(result):
            summary = f"the node still did not serve {self._limit_s:.0f} s after its restart: {reason}"
            result.verdicts.append(replace(NOT_SERVING, summary=summary))
        else:
            result.outcome, result.reason = "undecided", f"the node did not serve: {reason}"

    async def _recovers_quickly(self, result: CheckResult) -> bool:
        with self._aside(result, "recovery") as aside, trio.move_on_after(self._limit_s / 4):
            async with self._life(aside, self._limit_s) as life:
                await life.start()
                await life.change(1)
                return True
        return False

    @contextmanager
    def _aside(self, result: CheckResult, phase: LifePhase) -> Iterator[CheckResult]:
        """Surrounds lives without a failpoint that help to judge a result. Their crashes count, too."""
        aside = CheckResult()
        self._restore(self._saved[phase])
        with suppress(Exited, Unserved):
            yield aside
        if found := [*aside.violations, *aside.incidental]:
            result.incidental += map(as_incidental, found)
            result.logs += aside.logs

    async def _conclude(self, result: CheckResult) -> CheckResult:
        """Adds the verdicts on the namespaces."""
        if not result.violations and not _has_step(result.failpoints):
            await self._repeat_suspects(result)
        for space in self.judge.namespaces(result.history).values():
            self.exempted |= space.exempted
        anomalies = self.judge.anomalies(result.history)
        if not _has_step(result.failpoints):
            self.incidental |= {(each.space, each.symptom) for each in anomalies}
        elif new := self.new_anomalies(result):
            await self._find_incidental(result, new)
        for each in anomalies:
            violation = of_anomaly(each, result.history)
            if (each.space, each.symptom) in self.incidental:
                result.incidental.append(as_incidental(violation))
            else:
                result.verdicts.append(violation)
        return _concluded(result)

    async def _find_incidental(self, result: CheckResult, anomalies: Sequence[Anomaly]) -> None:
        """Notes the anomalies that also show at a plain restart after any of the tasks."""
        scripts = {each.space: each.script.commands for each in anomalies}
        for count, failure in product(range(len(self.tasks) + 1), (CRASH, STOP)):
            originals = {space: space for space in self._saved["work"].past.spaces}
            with self._aside(result, "work") as aside:
                async with self._life(aside, self._limit_s) as life, life.phase("work"):
                    await life.start("changes")
                    if not count:
                        await life.work(CHANGES + self.plan.min_operations)
                    for space in sorted(scripts.keys() - originals.keys()):
                        await life.insist(partial(self._client.fill, scripts[space]))
                        originals[self._client.past.spaces[-1]] = space
                    if count:
                        await life.work(0, self.tasks[:count])
                        await self._client.dump(originals)
                    if failure == STOP:
                        await life.stop()
                await self._dump_after_restart(aside, list(originals))
            for each in self.judge.anomalies(aside.history):
                if each.space in originals:
                    self.incidental.add((originals[each.space], each.symptom))
            if self.incidental >= {(each.space, each.symptom) for each in anomalies}:
                return

    async def _repeat_suspects(self, result: CheckResult) -> None:
        """Plays each suspicious script again on an empty node. If it fails there too, that history becomes
        the result's."""
        spaces = self.judge.namespaces(result.history).values()
        for suspect in [each for space in spaces for each in space.suspicions]:
            if suspect.symptom in self._repeated:
                continue
            self._repeated.add(suspect.symptom)
            with self._aside(result, "first start") as aside:
                await self._play_alone(aside, suspect.script.commands)
            anomalies = self.judge.anomalies(aside.history)
            if confirmed := [each for each in anomalies if each.symptom == suspect.symptom]:
                result.history, result.logs, result.readings = aside.history, aside.logs, []
                result.verdicts.append(as_incidental(of_anomaly(confirmed[0], aside.history)))
                self.incidental |= {(each.space, each.symptom) for each in anomalies}
                return
            result.suspicions.append(f"in {suspect.space}, {suspect.sentence}")

    async def _play_alone(self, aside: CheckResult, commands: tuple[str, ...]) -> None:
        async with self._life(aside, self._limit_s) as life:
            await life.start()
            await self._set_up_again(self._limit_s)
            with suppress(Unserved):  # any script that works shows that the node is ready
                await life.insist(self._client.fill)
            for _ in range(REPETITIONS):
                with suppress(Unserved):
                    await self._client.fill(commands)
        await self._dump_after_restart(aside, self._client.past.spaces)

    async def _dump_after_restart(self, aside: CheckResult, spaces: Sequence[str]) -> None:
        async with self._life(aside, self._limit_s) as life:
            await life.start()
            await life.change(1)
            for space in spaces:
                with suppress(Unserved):
                    await self._client.dump([space])


def _has_step(failpoints: Failpoints) -> bool:
    return any(failpoint.step for failpoint in failpoints)


def _detail_for(failpoint: Failpoint) -> Detail:
    if failpoint.step.startswith(READ) or (failpoint.phase == "recovery" and not failpoint.step):
        return "reads"
    if not failpoint.step:
        return "syncs" if failpoint.phase == "first start" else "opens"
    if failpoint.step.startswith(OPEN):
        return "opens"
    return "syncs" if failpoint.step.startswith(SYNC) else "changes"


def _concluded(result: CheckResult) -> CheckResult:
    if result.violations:
        result.outcome, result.reason = "failed", result.violations[0].summary
    elif result.verdicts:
        result.outcome, result.reason = "undecided", result.verdicts[0].summary
    return result
