"""Plays checks on a single node.

A check restores the node's files and the client's past, and lets the node live until its strike. Then the
node is killed and started again, and must have all that it has acknowledged. Files are only copied while the
node is down, so each state is one that a real kill has left.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from typing import Any, Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.saved_folder import Folder, SavedFolder
from stormcellar.harness.cluster.local.single_node import Detail, SingleNode
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS, Namespace
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.step_failures import (
    CRASH,
    OPEN,
    SHORT_WRITE,
    STOP,
    Failpoint,
    LifePhase,
)
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.servers.executors.single_node.client import NodeClient, Past, Unserved
from stormcellar.harness.servers.executors.single_node.history import (
    DISARM,
    KILL,
    SET_UP,
    Reading,
    of_workload,
)
from stormcellar.harness.servers.executors.single_node.judge import (
    NOT_SERVING,
    NodeJudge,
    named,
    while_running,
    workload_for,
)
from stormcellar.harness.servers.executors.single_node.life import CHANGES_AFTER, Exited, Life
from stormcellar.harness.servers.model.crash_points import Failpoints, Outcome, StepPair
from stormcellar.harness.statements.node_steps import SYNC
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FIRST_CHANGES: Final = 7
CHANGES: Final = 36
"""In the phase `work`. A plan's `min_operations` are added to both."""
STRUCK_STATES_MAX: Final = 6
LIMIT_MIN_S: Final = 15.0
LIMIT_STARTS: Final = 10
"""A recovery may take this many times as long as the usual one, and at least `LIMIT_MIN_S`."""


class Saved(NamedTuple):
    """The state of a node that is down, and of its client."""

    files: SavedFolder
    past: Past


@dataclass
class CheckResult:
    """The outcome of one check. `strikes` are those that have happened, and `files` are as the last one has
    left them. `pairs` are the steps before any strike, and `recovery` those after the last."""

    strikes: Failpoints = ()
    outcome: Outcome = "passed"
    reason: str = ""
    verdicts: list[Verdict] = field(default_factory=list)
    changed: dict[str, Verdict] = field(default_factory=dict)
    """The resting namespaces whose dumps differ."""
    pairs: dict[LifePhase, list[StepPair]] = field(default_factory=dict)
    recovery: Sequence[StepPair] = ()
    history: Sequence[Op] = ()
    logs: list[bytes] = field(default_factory=list)
    files: SavedFolder | None = None
    files_before: SavedFolder | None = None
    """Those with which the life of the first strike began."""
    readings: list[Reading] = field(default_factory=list)

    @property
    def violations(self) -> list[Verdict]:
        return [each for each in (*self.verdicts, *self.changed.values()) if each.status is Status.INVALID]


class Checks:
    """The player of the checks on one node. `known` are the causes that need no further proof. `resting` has
    the dump of each namespace that is compared. The methods raise `ClusterError` and OSError."""

    def __init__(self, node: SingleNode, plan: Plan, masking: Masking, known: Collection[str]) -> None:
        workload = workload_for(plan)
        self.plan = plan
        self.judge = NodeJudge(plan, workload, masking)
        self.known = set(known)
        self.resting: dict[str, Any] = {}
        self.unseen_writes: set[str] = set()
        self.setup = ServerSetup("", {})
        self._node = node
        self._home = Folder(node.node.home)
        self._client = NodeClient(node, plan, workload)
        self.tasks = [fault for fault in plan.own_faults if fault.name in plan.faults]
        self._saved: dict[LifePhase, Saved] = {}
        """The state from which the node gets to each phase."""
        self._struck: dict[Failpoint, tuple[Saved, bytes]] = {}
        """The states and the logs after the latest first strikes, from which a second one can begin."""
        self._first_start_s = self._start_s = 0.0
        self._recovering_since_s: float | None = None

    async def set_up(self, limit_s: float) -> CheckResult:
        """Gives the node its first data, and checks a plain restart. Raises `Exited` and `Unserved` if it
        does not start, or refuses those data. A crash on them is a violation."""
        await self._node.prepare()
        self._saved["first start"] = self._save()
        result, began_s = CheckResult(), trio.current_time()
        async with self._life(result, limit_s) as life:
            await life.start()
            self._first_start_s = trio.current_time() - began_s
            try:
                await self._give_first_data(life, limit_s)
            except (Exited, Unserved, ClusterError):
                if (exit := await life.exit_within(self._patience_s)) is not None:
                    result.verdicts += self.judge.exit(exit, ())
                if not result.violations:
                    raise
        self._saved["recovery"] = self._save()
        result.files = self._saved["recovery"].files
        if result.violations:
            return _concluded(result)
        if self.plan.namespaces and self.plan.workload != DUMPS:  # if it fails, it is tried without them
            limit_s = min(limit_s, max(LIMIT_MIN_S / 3, LIMIT_STARTS * self._first_start_s))
        result.strikes, began_s = (Failpoint("work", CRASH),), trio.current_time()
        try:
            async with self._life(result, limit_s) as life:
                await life.start()
                await life.insist(partial(self._read, result))
                self._start_s = trio.current_time() - began_s
                await life.stop()
        except Exited as exited:
            self._note_exit(result, exited)
        self._saved["work"] = self._saved["tasks"] = self._saved["shutdown"] = self._save()
        self._forget_changed(result)
        return _concluded(result)

    async def check(
        self, strikes: Failpoints, watches_recovery: bool = False, is_thorough: bool = False
    ) -> CheckResult:
        """If it `is_thorough`, a change after the recovery must survive another crash, and the syncs of
        the recovery are watched, too."""
        result, is_first = CheckResult(), strikes[0].phase == "first start"
        saved = self._saved[strikes[0].phase]
        result.files_before = saved.files
        if len(strikes) > 1 and strikes[0] in self._struck:
            saved, log = self._struck[strikes[0]]
            result.strikes, result.logs = strikes[:1], [log]
        self._restore(saved)
        try:
            for strike in strikes[len(result.strikes) :]:
                await self._live_until(strike, result)
                if result.outcome == "missed":
                    return result
                saved = self._save()
                if len(result.strikes) == 1 and (watches_recovery or len(strikes) > 1):
                    self._struck[strike] = saved, result.logs[0]
                    self._struck = dict(list(self._struck.items())[-STRUCK_STATES_MAX:])
            result.files = saved.files
            detail: Detail = "syncs" if is_thorough else "changes"
            await self._recover(result, detail if watches_recovery else "nothing", is_first)
            if not result.violations and (is_thorough or is_first or strikes[-1].failure == SHORT_WRITE):
                await self._recover(result)
        except Exited as exited:
            self._note_exit(result, exited)
        except Unserved as unserved:
            await self._note_silence(result, str(unserved))
        self._recovering_since_s = None
        if not any(strike.step for strike in result.strikes):
            self._forget_changed(result)
        elif not all(self._is_known(each, result.strikes) for each in result.changed.values()):
            await self._forget_unstable()
            result.changed = {space: each for space, each in result.changed.items() if space in self.resting}
        return _concluded(result)

    @property
    def is_overdue(self) -> bool:
        """Whether the present recovery has already taken suspiciously long."""
        since_s = self._recovering_since_s
        return since_s is not None and trio.current_time() - since_s > self._limit_s / 2

    async def shut_down(self) -> None:
        """Lets the server remove what its kills have left outside its folder, such as shared memory."""
        if "work" not in self._saved:
            return
        self._restore(self._saved["work"])
        with suppress(Exited, Unserved):
            async with self._life(CheckResult(), self._patience_s) as life:
                await life.start()
                await life.stop()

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
        self, result: CheckResult, limit_s: float, strike: Failpoint | None = None
    ) -> AsyncIterator[Life]:
        try:
            yield Life(self._node, self._client, limit_s, strike)
        finally:
            self._node.kill()
            self._client.note(KILL)
            await self._client.close()
            result.logs.append(self._node.output())
            result.history = self._client.past.history

    async def _give_first_data(self, life: Life, limit_s: float) -> None:
        self._client.note(SET_UP)
        with trio.move_on_after(limit_s) as scope:
            await self._node.running.once()
        if scope.cancelled_caught:
            raise Unserved(f"its set-up took more than {limit_s:g} s")
        self.setup = await self._node.setup()
        spaces = [str(Namespace.numbered(1 + number)) for number in range(self.plan.namespaces)]
        for space in spaces:
            await self._client.fill(space)
        await life.change(FIRST_CHANGES + self.plan.min_operations)
        self.resting = await self._client.dumps(spaces)

    async def _live_until(self, strike: Failpoint, result: CheckResult) -> None:
        """After its strike, a node may exit or refuse, but it must not serve wrong data."""
        problem: Exception | None = None
        async with self._life(result, self._limit_s, strike) as life:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(life.watch, nursery.cancel_scope, self._patience_s)
                try:
                    await self._play_phases(life, strike)
                    if life.has_struck() and await life.carry_on():
                        await self._read(result)
                except (Exited, Unserved, ClusterError) as error:
                    problem = error
                nursery.cancel_scope.cancel()
            exit = self._node.exit()
        if problem is not None and (isinstance(problem, ClusterError) or not life.has_struck()):
            raise problem
        if exit is not None and not life.has_struck() and (exit.is_defect or strike.phase != "shutdown"):
            raise Exited(exit)
        if not result.strikes:
            result.pairs = life.pairs
        if strike.step and not life.has_struck():
            result.outcome = "missed"
            return
        if strike.step:
            self._client.note(DISARM, bit=True)
        result.strikes += (strike,)
        result.verdicts = [while_running(each) for each in result.verdicts if each.status is Status.INVALID]
        result.changed = {space: while_running(each) for space, each in result.changed.items()}
        if exit is not None and exit.is_defect and strike.failure == STOP:
            result.verdicts += self.judge.exit(exit, result.strikes)

    async def _play_phases(self, life: Life, strike: Failpoint) -> None:
        detail = _detail_for(strike)
        if strike.phase in ("first start", "recovery"):
            async with life.phase(strike.phase):
                await life.start(detail)
            return
        self._node.ask_tracer("begin_phase", target=None)
        await life.start(detail)
        if strike.phase == "shutdown":
            await life.change(FIRST_CHANGES)
        elif strike.phase == "tasks":
            await life.change(CHANGES_AFTER)
        async with life.phase(strike.phase):
            await self._play_phase(life, strike.phase, self.tasks)
        if not strike.step:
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
        if not (is_new or self._is_known(NOT_SERVING, result.strikes)):
            limit_s, self._recovering_since_s = self._limit_s, trio.current_time()
        async with self._life(result, limit_s) as life:
            async with life.phase("recovery"):
                await life.start(detail)
            result.recovery = result.recovery or life.pairs["recovery"]
            if is_new:
                await self._set_up_again(limit_s)
                await life.change(FIRST_CHANGES)
            await life.insist(partial(self._read, result))
            if not result.violations:
                await life.change(1)
            result.verdicts += self.judge.log(self._node.run_dir, result.strikes)

    async def _set_up_again(self, limit_s: float) -> None:
        self._client.note(SET_UP)
        try:
            with trio.fail_after(limit_s):
                await self._node.running.once()
        except (ClusterError, trio.TooSlowError) as error:
            raise Unserved(str(error) or "its set-up did not finish") from None

    async def _read(self, result: CheckResult) -> None:
        result.readings.append(await self._client.read_back())
        result.verdicts += self.judge.history(self._client.past.history)
        if not (result.strikes and result.strikes[0].phase == "first start"):
            result.changed |= self.judge.dumps(await self._client.dumps(self.resting), self.resting)

    def _save(self) -> Saved:
        return Saved(self._home.save(), self._client.past)

    def _restore(self, saved: Saved) -> None:
        files, self._client.past = saved
        self._home.restore(files)

    # Telling a bug from bad luck -------------------------------------------------------------------

    def _is_known(self, violation: Verdict, strikes: Failpoints) -> bool:
        return str(named(violation, strikes).cause) in self.known or not self.judge.finding(
            [violation], strikes
        )

    def _owes_nothing(self, result: CheckResult) -> bool:
        """An operator can empty the folder of a node whose first start was interrupted."""
        is_first = bool(result.strikes) and result.strikes[0].phase == "first start"
        return is_first and not any(op.type == "ok" for op in of_workload(result.history))

    def _note_exit(self, result: CheckResult, exited: Exited) -> None:
        violations = [] if self._owes_nothing(result) else self.judge.exit(exited.exit, result.strikes)
        result.verdicts += violations
        if not violations:
            result.outcome, result.reason = "excused", str(exited)

    async def _note_silence(self, result: CheckResult, reason: str) -> None:
        """It only counts if the same machine lets a node with sound files recover quickly."""
        if self._owes_nothing(result) or not self.plan.recovery_limit_s:
            result.outcome, result.reason = "excused", reason
        elif result.strikes and self._is_known(NOT_SERVING, result.strikes):
            result.verdicts.append(replace(NOT_SERVING, summary=f"the node did not serve: {reason}"))
        elif result.strikes and await self._recovers_quickly():
            summary = f"the node still did not serve {self._limit_s:.0f} s after its restart: {reason}"
            result.verdicts.append(replace(NOT_SERVING, summary=summary))
        else:
            result.outcome, result.reason = "undecided", f"the node did not serve: {reason}"

    async def _recovers_quickly(self) -> bool:
        self._restore(self._saved["recovery"])
        with trio.move_on_after(self._limit_s / 4), suppress(Exited, Unserved):
            async with self._life(CheckResult(), self._limit_s) as life:
                await life.start()
                await life.change(1)
                return True
        return False

    async def _forget_unstable(self) -> None:
        """Finds the dumps that also change without a strike, at a plain restart after any of the tasks. The
        runs of commands report those."""
        for count, failure in product(range(len(self.tasks) + 1), (CRASH, STOP)):
            control = CheckResult()
            self._restore(self._saved["work"])
            with suppress(Exited, Unserved):
                async with self._life(control, self._limit_s) as life, life.phase("work"):
                    await life.start("changes")
                    await self._play_phase(life, "tasks" if count else "work", self.tasks[:count])
                    await self._read(control)
                    if failure == STOP:
                        await life.stop()
                await self._recover(control)
            self._forget_changed(control)
        self._recovering_since_s = None

    def _forget_changed(self, result: CheckResult) -> None:
        while result.changed:
            del self.resting[result.changed.popitem()[0]]


def _detail_for(strike: Failpoint) -> Detail:
    if not strike.step:
        return "syncs" if strike.phase == "first start" else "opens"
    if strike.step.startswith(OPEN):
        return "opens"
    return "syncs" if strike.step.startswith(SYNC) else "changes"


def _concluded(result: CheckResult) -> CheckResult:
    if result.violations:
        result.outcome, result.reason = "failed", result.violations[0].summary
    elif result.verdicts:
        result.outcome, result.reason = "undecided", result.verdicts[0].summary
    return result
