"""Finds the crashes of processes that a server has started itself, and that it may restart by itself.

Only its parent learns how a process has ended, so the harness cannot see that a backend of PostgreSQL has
died. But parents report that in their logs, in much the same words, and so do shells. A Go program writes
its own report. A parent that restarts a child in silence hides the crash.
"""

from __future__ import annotations

import re
import signal
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from stormcellar.checkers.notes import NodeCrashed
from stormcellar.escape import without_colours
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.deaths import CRASH_SIGNALS, ProcessExit
from stormcellar.harness.core.runner.node_logs import logs_of, name_of_log
from stormcellar.harness.hosts.agent.last_words import EXCERPT_LINES, LINE_CHARS_MAX, last_words
from stormcellar.harness.one_run.analysis.node_errors import node_of

READ_BYTES: Final = 4096
"""A longer line is read in pieces, so that memory does not grow with it."""
_DESCRIPTIONS: Final = {
    "Segmentation fault": signal.SIGSEGV,
    "Bus error": signal.SIGBUS,
    "Illegal instruction": signal.SIGILL,
    "Floating point exception": signal.SIGFPE,
    "Aborted": signal.SIGABRT,
}
_DESCRIBED: Final = "|".join(_DESCRIPTIONS)
_HINT: Final = re.compile(f"signal|SIG|^goroutine |{_DESCRIBED}".encode())
"""Spares most lines the slower expressions."""
_BY_PARENT: Final = re.compile(
    r"\b(?:(?:terminated|killed|exited|died) (?:by|on|with|from|of|due to)|was sent|exit(?= signal)) "
    rf"(?:signal:? )?(SIG[A-Z]+|(?<=signal )\d+|{_DESCRIBED})\b"
)
_BY_SHELL: Final = re.compile(rf"(?:.*: line \d+: +\d+ (?=\w+.*  ))?({_DESCRIBED})(?: \(core dumped\)|  .*)?")
_GO_ERROR: Final = "panic: runtime error: "
_GO_STACK: Final = re.compile(r"goroutine \d+ .*\[running")
_GO_LINES: Final = 3
"""The stack follows within this many lines. Go then exits with the status 2."""
_GO_RECOVERED: Final = "runtime/debug.Stack"
"""The first frame of a stack that the program has printed itself, after it has recovered."""


class ChildCrashed(NodeCrashed, frozen=True):
    """A process of the node has crashed between `since_s` and `at_s`, but not one that the run has
    started."""

    since_s: float = 0.0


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
    by_time = [(sample.time_s, sample.log_sizes or {}) for sample in samples]
    crashes = []
    for log in logs_of(run):
        name = name_of_log(run, log)
        if (node := node_of(name, plan)) is None:
            continue
        sizes = [(time_s, sampled[name]) for time_s, sampled in by_time if name in sampled]
        unfetched = max(0, sizes[-1][1] - log.stat().st_size) if sizes else 0
        with log.open("rb") as file:
            for exit, offset in reports_in(iter(partial(file.readline, READ_BYTES), b"")):
                if known[node, _sort_of(exit)]:
                    known[node, _sort_of(exit)] -= 1
                    continue
                since_s = max([at_s for at_s, size in sizes if size < unfetched + offset], default=0.0)
                at_s = min([at_s for at_s, size in sizes if size >= unfetched + offset], default=end_s)
                lines = tuple(map(mask, exit.lines))
                crashes.append(ChildCrashed(node, at_s, exit.status, mask(exit.panic), lines, since_s))
    return crashes


def perhaps_earlier(crash: ChildCrashed) -> str:
    """The note for a crash in a log that is older than the run."""
    return f"the log of {crash.node} reports a crash, which may be older than this run: {crash.log[-1]}"


def reports_in(log: Iterable[bytes]) -> Iterator[Report]:
    recent: deque[bytes] = deque(maxlen=EXCERPT_LINES)
    offset, follows_stack = 0, False
    for raw in log:
        offset += len(raw)
        recent.append(raw)
        if not (follows_stack or _HINT.search(raw)):
            continue
        text = _text(raw)
        if follows_stack and _GO_RECOVERED not in text:
            lines = [*map(_text, recent)]
            if panics := [line for line in lines[-_GO_LINES - 2 :] if line.startswith(_GO_ERROR)]:
                yield Report(ProcessExit(2, panics[0], lines), offset)
        elif number := _signal_in(text):
            lines = [*map(_text, recent)]
            panic = last_words(lines).panic if number == signal.SIGABRT else ""
            yield Report(ProcessExit(-number, panic, lines), offset)
            recent.clear()  # its panic is not that of the next crash
        follows_stack = bool(_GO_STACK.match(text))


def _text(raw: bytes) -> str:
    return without_colours(raw.decode(errors="replace")).rstrip()[:LINE_CHARS_MAX]


def _signal_in(line: str) -> int | None:
    """Only those of a crash, because a fault or a parent sends others on purpose."""
    if not (found := _BY_PARENT.search(line) or _BY_SHELL.fullmatch(line)):
        return None
    names = {name: number for number in CRASH_SIGNALS for name in (number.name, str(number.value))}
    return (_DESCRIPTIONS | names).get(found[1])


def _sort_of(exit: ProcessExit) -> object:
    return exit.signal or exit.panic.startswith(_GO_ERROR)
