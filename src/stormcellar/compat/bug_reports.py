"""The pieces of the bug reports of release 0.6.0, whose steps were blocks to paste."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from textwrap import indent
from typing import Final

from stormcellar.harness.core.interfaces.step_failures import ERRORS, HOLDS, SHORT_WRITE, STOP
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.servers.reproducer.bug_report import Facts, report_of
from stormcellar.harness.servers.reproducer.faults import CALLS, CRASH_AFTER
from stormcellar.harness.servers.reproducer.isolation import isolated
from stormcellar.harness.servers.reproducer.markdown import ReportStep, block
from stormcellar.harness.servers.reproducer.nodes import ROOT
from stormcellar.harness.servers.reproducer.recipe import Recipe

PATHS_MAX: Final = 12
WAIT: Final = "sleep 2  # or until it serves"

PREFIXES = dict.fromkeys(("local", "netns"), tuple(isolated([])))


def bug_report(run: RunDir, facts: Facts, definition: Definition) -> str:
    return report_of(Recipe(run, facts.cause, definition, facts.is_shrunk), facts, "")


def numbered(steps: Iterable[ReportStep]) -> str:
    """Neighbours with the same text become one step."""
    joined: list[ReportStep] = []
    for step in steps:
        if joined and joined[-1].text == step.text:
            joined[-1] = ReportStep(step.text, [*joined[-1].commands, *step.commands])
        else:
            joined.append(step)
    lines = []
    for number, step in enumerate(joined, 1):
        lines.append(f"{number}. {step.text}")
        if step.commands:
            lines.append(indent(block(step.commands, "bash"), " " * len(f"{number}. ")))
    return "\n".join(lines)


def variable(node: str) -> str:
    """The shell variable with the ids of a node's processes."""
    return re.sub(r"\W|^(?=[^a-z])", "_", node)


def strace_for(failure: str, step: str, nth: int = 1, paths: Sequence[str] = (), held_s: float = 1.0) -> str:
    """Empty if strace cannot do it. Its option -P does not see the new name in a plain `rename`."""
    kind = step.partition(".")[0]
    if kind not in CALLS or failure == SHORT_WRITE:
        return ""
    if failure in ERRORS:
        effect = f"error={ERRORS[failure].result}"
    elif failure == CRASH_AFTER:
        effect = "delay_exit=60s"
    elif failure in HOLDS:
        effect = f"delay_{'exit' if failure.endswith('-after') else 'enter'}={round(held_s * 1e6)}"
    else:
        effect = "signal=TERM" if failure == STOP else "signal=KILL"
    words = [
        "strace",
        "-f",
        "-y",
        "-e",
        "signal=none",
        "-o",
        f"{ROOT}/strace.log",
        "-e",
        f"trace={CALLS[kind]}",
    ]
    words += ["-e", f"inject={CALLS[kind]}:{effect}:when={nth}"]
    if kind != "rename" and len(paths) <= PATHS_MAX:
        words += [word for path in paths for word in ("-P", path)]
    return shlex.join(words)


def advice_for(failure: str, step: str) -> str:
    if strace_for(failure, step):
        kill = "Use `kill -9` while strace holds the call. " if failure == CRASH_AFTER else ""
        return kill + (
            f"strace counts each thread's calls apart, so check in `{ROOT}/strace.log` that it has hit this "
            "call, and otherwise change `when` or name the file with `-P`."
        )
    if failure == SHORT_WRITE:
        return "strace cannot shorten a write, so use a tmpfs that is almost full, or the kept data."
    return "Stop it there with a breakpoint in a debugger such as gdb."
