"""The live progress of a run.

On a terminal, Rich's progress display has a bar for each phase and checker, and below them the operations,
faults and nodes, and the first anomaly. Elsewhere a line is printed every `LINE_S`, and for each phase and
the first anomaly. Both are drawn by a thread, so they go on while checkers run.

The phase is derived from the time limit. After it, faults without effect so far are tried again, then the
nemesis heals all faults, and then clients make their final reads. Faults that wait for events may take turns
with their healings for a while, so all that is then one phase.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from rich.console import Console, RenderableType
from rich.progress import BarColumn, Progress, TaskID, TextColumn, TimeElapsedColumn, TimeRemainingColumn
from rich.table import Table

from stormcellar.checkers.compose import title
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.linear import Progress as SearchProgress
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.interfaces.cluster import NodeState, by_step
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry, Ledger
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import CHECKING, RUNNING, Observer
from stormcellar.harness.one_run.analysis.analyze import FunctionChecker
from stormcellar.harness.one_run.analysis.live_anomaly_process import Follower
from stormcellar.harness.one_run.analysis.performance import OUTCOMES
from stormcellar.harness.one_run.report.fault_table import describe
from stormcellar.terminal import Text

DRAWS_PER_S: Final = 4
LINE_S: Final = 5.0
RATE_SAMPLES: Final = 6
"""Rates are averages over this number of seconds of the run."""
EFFECTS: Final = {True: "took effect", False: "no effect seen", None: "in progress"}

RETRYING: Final = "retrying faults"
FINISHING: Final = "finishing"
HEALING: Final = "healing"
FINAL_READS: Final = "final reads"


class LiveState:
    """The figures of a run in progress, from its events. `faults`: those that it asks for."""

    def __init__(self, faults: Sequence[RequestedFault] = ()) -> None:
        self.counts: dict[str, int] = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}
        self._ledger = Ledger(faults)
        self.entries = self._ledger.entries
        self._requested = faults
        self._fault_events = 0

    def on_op(self, op: Op) -> None:
        """Counts one event of the history."""
        if isinstance(op.process, int):
            self.counts[op.type] += 1
        elif op.process == NEMESIS:
            self._fault_events += 1
            self._ledger.add(op)

    @property
    def completed(self) -> int:
        return self.counts["ok"] + self.counts["fail"] + self.counts["info"]

    @property
    def active(self) -> dict[str, FaultEntry]:
        """The faults in force, by name."""
        return {entry.fault: entry for entry in self._ledger.unhealed}

    @property
    def missed(self) -> set[str]:
        """The faults that had no effect yet."""
        in_force = {entry.fault for entry in self._ledger.unhealed if entry.observed}
        return {fault.name for fault in self._requested} - self._ledger.effective - in_force

    @property
    def injecting(self) -> bool:
        """Whether a nemesis operation is under way: each has two events, and no two overlap."""
        return self._fault_events % 2 == 1


class Live(Observer):
    """A context manager for the duration of a run. `faults` maps nemesis operations to faults. `follow` is
    the run whose history is checked during the run. `line_s`: the time between two lines."""

    def __init__(
        self,
        console: Console,
        plan: Plan,
        faults: Sequence[RequestedFault] = (),
        follow: RunDir | None = None,
        line_s: float = LINE_S,
    ) -> None:
        self._console = console
        self._plan = plan
        self._follow = follow
        self._line_s = line_s
        self._follower: Follower | None = None
        self._limit_ns = round(plan.time_limit_s * 1e9)
        self._state = LiveState(faults)
        self._phase = ""
        self._elapsed_s = 0.0
        self._nodes: Mapping[str, NodeState] = {}
        self._steps: Mapping[str, str] = {}
        self._samples = deque([(0.0, 0)], maxlen=RATE_SAMPLES)
        self._anomaly = ""
        self.display = _Display(self.rows, console)
        self._task = self.display.add_task("starting", total=None, detail="", visible=False)
        self._ended = threading.Event()

    def __enter__(self) -> Live:
        self.display.start()
        if self.display.disable:
            threading.Thread(target=self._print_lines, name="live", daemon=True).start()
        if self._follow is not None:
            self._follower = Follower(self._follow.path)
        return self

    def __exit__(self, *error: object) -> None:
        self._ended.set()
        self._unfollow()
        if not self.display.disable:  # before version 14.3, Rich would still print an empty line
            self.display.stop()

    def restore_terminal(self) -> None:
        self._console.show_cursor()

    def starting(self, steps: Mapping[str, str]) -> None:
        """Shows what each host is doing, until the next phase."""
        self._steps = steps

    def on_op(self, op: Op) -> None:
        """Counts one event of the history."""
        self._state.on_op(op)
        if op.time >= self._limit_ns:
            self._after_the_limit(op)

    def tick(self, elapsed_s: float, states: Mapping[str, NodeState]) -> None:
        """Updates the run's own time and the node states."""
        self._elapsed_s, self._nodes = elapsed_s, states
        if elapsed_s >= self._samples[-1][0] + 1:
            self._samples.append((elapsed_s, self._state.completed))
        if self._follower is not None and (anomaly := self._follower.found()) is not None:
            self.anomaly(anomaly)
        if self._phase == RUNNING:
            limit_s = self._plan.time_limit_s
            self.display.update(self._task, completed=elapsed_s, detail=f"{elapsed_s:.0f} of {limit_s:g} s")
            if elapsed_s >= limit_s:
                self.phase(self._first_phase_after_limit())

    def phase(self, name: str) -> None:
        """Starts a phase, named in a word or two."""
        if name == CHECKING:
            self._unfollow()
        self.display.finish(self._task)
        self._phase, self._steps = name, {}
        total = self._plan.time_limit_s if name == RUNNING else None
        self._task = self.display.add_task(name, total=total, detail="")
        self._print(f"{name} ...")

    def anomaly(self, sentence: str) -> None:
        """Shows the first anomaly; the report has all."""
        if not self._anomaly:
            self._anomaly = sentence
            self._print(f"  anomaly: {sentence}")

    def watched(self, checkers: Sequence[Checker]) -> list[Checker]:
        """Wraps checkers so that their progress and verdicts are shown."""
        return [FunctionChecker(checker.name, partial(self._watch, checker)) for checker in checkers]

    def rows(self) -> Iterator[tuple[str, str]]:
        """What is known of the run now, as labels and texts."""
        if self._anomaly:
            yield "anomaly", self._anomaly
        yield from by_step(self._steps)
        (since_s, before), state = self._samples[0], self._state
        rate = (state.completed - before) / max(self._elapsed_s - since_s, 1e-9)
        if self._phase != CHECKING and self._elapsed_s:
            counts = ", ".join(f"{outcome} {state.counts[outcome]:,}" for outcome in OUTCOMES)
            yield "operations", f"{counts} ({rate:,.0f}/s)"
            for fault in tuple(state.active.values()):
                duration_s = max(0.0, self._elapsed_s - fault.intended_s)
                effect = EFFECTS[fault.observed]
                yield fault.fault, f"{describe(fault.value)} for {duration_s:.1f} s, {effect}"
            troubled = [f"{node} {status}" for node, status in self._nodes.items() if status != "up"]
            yield "nodes", ", ".join([*troubled, f"{len(self._nodes) - len(troubled)} up"])

    def _watch(self, checker: Checker, history: list[Op]) -> Verdict:
        self._task = task = self.display.add_task(f"  {checker.name}", total=None, detail="")

        def show(progress: SearchProgress) -> None:
            keys = f"{progress.keys_decided} of {progress.keys} keys, {progress.steps:,} steps"
            self.display.update(task, total=progress.keys, completed=progress.keys_decided, detail=keys)

        if isinstance(checker, Linearizable):
            checker.progress = show
        verdict = checker.check(history)
        self.display.finish(task, verdict.status.value)
        if verdict.status is Status.INVALID:
            self.anomaly(f"{title(verdict)}: {verdict.summary}")
        return verdict

    def _first_phase_after_limit(self) -> str:
        if self._plan.faults and (self._plan.situation or self._plan.awaits_failovers):
            return FINISHING
        return RETRYING if self._state.missed else HEALING

    def _after_the_limit(self, op: Op) -> None:
        """An operation that begins after the time limit shows which phase has begun."""
        phase, state = self._phase, self._state
        by_nemesis = op.process == NEMESIS
        begins = state.injecting if by_nemesis else op.type == "invoke"
        if not begins or phase not in (RUNNING, RETRYING, HEALING):
            return
        if self._first_phase_after_limit() == FINISHING:
            follows = FINISHING
        elif phase != HEALING and state.missed:
            follows = RETRYING
        elif by_nemesis:
            follows = HEALING
        else:
            follows = phase if phase == RETRYING or state.injecting else FINAL_READS
        if follows != phase:
            self.phase(follows)

    def _unfollow(self) -> None:
        if self._follower is not None:
            if (anomaly := self._follower.found()) is not None:
                self.anomaly(anomaly)
            self._follower.close()
            self._follower = None

    def _print(self, line: str) -> None:
        """Only without a display."""
        if self.display.disable:
            self._console.print(line, highlight=False, markup=False, soft_wrap=True)

    def _print_lines(self) -> None:
        while not self._ended.wait(self._line_s):
            self._print(self.line())

    def line(self) -> str:
        """The active phase or checker and what is known of the run, in one line."""
        task = self.display.tasks[-1]
        rows = [f"{label}: {text}" for label, text in self.rows() if label != "anomaly"]
        detail = task.fields["detail"] or f"{task.elapsed or 0:.1f} s"
        return "; ".join([f"  {task.description.strip()}: {detail}", *rows])


class _Display(Progress):
    """Rich's display with further `rows`; disabled unless the console is a terminal that can redraw."""

    def __init__(self, rows: Callable[[], Iterator[tuple[str, str]]], console: Console) -> None:
        self._rows = rows  # Rich's constructor calls `get_renderables`
        super().__init__(
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=20),
            TextColumn("{task.fields[detail]}", markup=False),
            TimeElapsedColumn(),
            TimeRemainingColumn(),
            console=console,
            refresh_per_second=DRAWS_PER_S,
            transient=True,
            disable=not console.is_terminal or console.is_dumb_terminal,
        )

    def get_renderables(self) -> Iterable[RenderableType]:
        yield self.make_tasks_table(self.tasks)
        table = Table.grid(padding=(0, 2))
        for label, text in self._rows():
            style = "red" if label == "anomaly" else "dim"
            table.add_row(Text(label, style), Text(text, no_wrap=True, overflow="ellipsis"))
        yield table

    def finish(self, task: TaskID, detail: str = "") -> None:
        self.update(task, total=1, completed=1, detail=detail)
        self.stop_task(task)
