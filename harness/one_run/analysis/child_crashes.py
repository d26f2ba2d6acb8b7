"""Finds the crashes of processes that a server has started itself, and that it may restart by itself.

Without a tracer, only its parent learns how a process has ended, so the harness cannot see that a backend of
PostgreSQL has died. But parents report that in their logs, in much the same words, and so do shells. A Go
program writes its own report. If a parent restarts a child in silence, only a traced run sees the crash.
"""

from __future__ import annotations

import re
import signal
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import asdict, replace

from stormcellar.checkers.notes import FatalSignal, NodeCrashed
from stormcellar.harness.cluster.binaries.mangling import readable
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.log_file import lines_of
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.core.runner.node_logs import logs_of, name_of_log
from stormcellar.harness.core.runner.server_watch import LOGS_S
from stormcellar.harness.hosts.agent.failure_patterns import Meaning
from stormcellar.harness.hosts.agent.failure_reports import OWN, FailureReport, LogScanner, reason_of_exit
from stormcellar.harness.hosts.agent.last_words import EXCERPT_LINES, LINE_CHARS_MAX
from stormcellar.harness.one_run.analysis.node_errors import node_of

READ_BYTES: Final = 4096
"""A longer line is read in pieces, so that memory does not grow with it."""
REPORTS_KEPT: Final = 20
REPORT_LINES_MAX: Final = 1000
"""The report of a failed check may be this long before the parent notices the crash, as Redis' is."""
NOTICE_S: Final = 3.0
"""A cluster may only notice an exit this long after it has happened."""
_GO_ERROR: Final = "panic: runtime error: "
_GO_STACK: Final = re.compile(r"goroutine \d+ .*\[running")
_GO_LINES: Final = 3
"""The stack follows within this many lines. Go then exits with the status 2."""
_GO_RECOVERED: Final = "runtime/debug.Stack"
"""The first frame of a stack that the program has printed itself, after it has recovered."""


class ChildCrashed(NodeCrashed, frozen=True):
    """A process of the node has crashed between `since_s` and `at_s`, but not one that the run has
    started. If it `is_silent`, only a tracer has seen that."""

    since_s: float = 0.0
    is_silent: bool = False


class Report(NamedTuple):
    """A crash in a log, whose last line ends at the byte `offset`."""

    exit: ProcessExit
    offset: int


def child_crashes(
    plan: Plan,
    run: RunDir,
    samples: Sequence[ServerSample],
    own_exits: Sequence[NodeCrashed],
    end_s: float,
    mask: Callable[[str], str],
) -> list[ChildCrashed]:
    """Leaves out a report for each of the `own_exits` that causes one, as when a start script exits with the
    status of its server. The run has ended at `end_s`."""
    known = Counter(
        (crash.node, _sort_of(ProcessExit(crash.status, crash.panic, ())))
        for crash in own_exits
        if crash.status is None or crash.status > 0
    )
    crashes = []
    for log in _node_logs(plan, run, samples):
        for exit, offset in reports_in(lines_of(log.path, READ_BYTES), plan.bug_patterns):
            if known[log.node, _sort_of(exit)]:
                known[log.node, _sort_of(exit)] -= 1
                continue
            since_s, at_s = log.time_of(offset, end_s)
            note = exit.as_note(log.node, at_s, plan.expected_exits, mask)
            if any(re.match(text, exit.panic) for text in plan.bug_patterns):
                note = replace(note, is_defect=True)
            crashes.append(ChildCrashed(**asdict(note), since_s=since_s))
    return crashes


def with_fatal_signals(crashes: Sequence[NodeCrashed], traced: Sequence[FatalSignal]) -> list[NodeCrashed]:
    """Gives the known `crashes` their functions, and adds those that only a tracer has seen. A log need not
    report each process that dies in the same way, so one report stands for all of them."""

    def sort_of(crash: NodeCrashed) -> tuple[str, int | None]:
        return crash.node, ProcessExit(crash.status, "", ()).signal

    found = []
    for crash in crashes:
        alike = [each.crash for each in traced if sort_of(each.crash) == sort_of(crash)]
        nearest = min([(abs(each.at_s - crash.at_s), each.function) for each in alike], default=(0, ""))
        found.append(replace(crash, function=nearest[1]))
    known = set(map(sort_of, crashes))
    silent = [each.crash for each in traced if each.is_child and sort_of(each.crash) not in known]
    found += [ChildCrashed(**asdict(crash), since_s=crash.at_s, is_silent=True) for crash in silent]
    return [replace(crash, function=readable(crash.function)) for crash in found]


def named_by_description(
    plan: Plan,
    run: RunDir,
    samples: Sequence[ServerSample],
    exits: Sequence[NodeCrashed],
    mask: Callable[[str], str],
) -> list[NodeCrashed]:
    """Names the crashes by the `bug_patterns`, which the clusters do not know. Such a line must be among the
    last words of a crash, or have been written just before one that has no other name."""
    named = list(exits)
    if not (plan.bug_patterns and exits):
        return named
    for log in _node_logs(plan, run, samples):
        for report in LogScanner(plan.bug_patterns).scan(_by_end(lines_of(log.path, READ_BYTES))):
            if report.pattern is not OWN:
                continue
            since_s, at_s = log.time_of(report.position, exits[-1].at_s)
            line = mask(report.before[-1][:LINE_CHARS_MAX])
            for position, crash in enumerate(exits):
                if crash.node != log.node or named[position] is not crash:
                    continue
                is_near = bool(log.sizes) and max(since_s, at_s - 2 * LOGS_S) <= crash.at_s <= at_s + NOTICE_S
                if line in crash.log or (is_near and not crash.panic and not crash.matches):
                    named[position] = replace(crash, panic=mask(report.text), is_defect=True)
                    break
    return named


class _NodeLog(NamedTuple):
    """`sizes` are the times at which it has grown, with the size that this file would have had."""

    node: str
    path: Path
    sizes: list[tuple[float, int]]

    def time_of(self, offset: int, end_s: float) -> tuple[float, float]:
        """The times between which it has grown to this size."""
        since_s = max([at_s for at_s, size in self.sizes if size < offset], default=0.0)
        return since_s, min([at_s for at_s, size in self.sizes if size >= offset], default=end_s)


def _node_logs(plan: Plan, run: RunDir, samples: Sequence[ServerSample]) -> Iterator[_NodeLog]:
    by_time = [(sample.time_s, sample.log_sizes or {}) for sample in samples]
    for log in logs_of(run):
        name = name_of_log(run, log)
        if (node := node_of(name, plan)) is not None:
            sizes = [(time_s, sampled[name]) for time_s, sampled in by_time if name in sampled]
            unfetched = max(0, sizes[-1][1] - log.stat().st_size) if sizes else 0
            yield _NodeLog(node, log, [(time_s, size - unfetched) for time_s, size in sizes])


def perhaps_earlier(crash: ChildCrashed) -> str:
    """The note for a crash in a log that is older than the run."""
    return f"the log of {crash.node} reports a crash, which may be older than this run: {crash.log[-1]}"


def reports_in(log: Iterable[bytes], bug_patterns: Sequence[str] = ()) -> Iterator[Report]:
    earlier: deque[FailureReport] = deque(maxlen=REPORTS_KEPT)
    for report in LogScanner(bug_patterns).scan(_by_end(log)):
        if report.meaning is Meaning.DEATH and report.signal:
            exit = ProcessExit(-report.signal, _panic_of(report, earlier), _excerpt(report.before))
            yield Report(exit, report.position)
            earlier.clear()  # its panic is not that of the next crash
        elif stack := _fatal_go_stack(report):
            yield Report(ProcessExit(2, report.text, _excerpt(report.before + stack)), report.position)
        else:
            earlier.append(report)


def _by_end(log: Iterable[bytes]) -> Iterator[tuple[int, str]]:
    offset = 0
    for raw in log:
        offset += len(raw)
        yield offset, raw.decode(errors="replace")


def _excerpt(lines: list[str]) -> list[str]:
    return [line[:LINE_CHARS_MAX] for line in lines[-EXCERPT_LINES:]]


def _panic_of(death: FailureReport, earlier: Sequence[FailureReport]) -> str:
    """A panic ends in an abort, so any other signal is only explained by its own handler."""
    reason = reason_of_exit(earlier, death.distance)
    if reason is None or death.signal != (reason.signal or signal.SIGABRT):
        return ""
    lines_max = REPORT_LINES_MAX if reason.meaning is Meaning.BUG else EXCERPT_LINES
    return reason.text if death.distance - reason.distance <= lines_max else ""


def _fatal_go_stack(report: FailureReport) -> list[str]:
    """The lines up to the first frame, if the report is a runtime error that has ended a Go program."""
    if report.before[-1].startswith(_GO_ERROR):
        for number, line in enumerate(report.after[:-1][:_GO_LINES]):
            if _GO_STACK.match(line) and _GO_RECOVERED not in report.after[number + 1]:
                return report.after[: number + 2]
    return []


def _sort_of(exit: ProcessExit) -> object:
    return exit.signal or exit.panic.startswith(_GO_ERROR)
