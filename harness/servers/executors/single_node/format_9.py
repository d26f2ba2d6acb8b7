"""Reads the run directories that release 0.6.0 wrote for a single node.

Their history only has the workload's operations. Everything else is in a second file, but without the
contents of the dumps. They have no verdict either."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import DUMP, EXECUTE, Executed
from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.servers.executors.single_node.history import (
    ARM,
    COMMANDS_PROCESS,
    TASK,
    nemesis_events,
)

DIARY: Final = "sweep.jsonl"
SIDES_FILE: Final = "sides.json"
"""The file that has the differing dumps."""
Happening = Literal["start", "set-up", "stop", "kill", "commands", "dump", "task", "arm"]


class DiaryEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the second file. It comes just before the event of the history at `position`. `name` is a
    namespace, or the method of a task. `paths` are those below the node's home that fit the step of the armed
    `strike`."""

    position: int
    happening: Happening
    name: str = ""
    executed: tuple[Executed, ...] = ()
    strike: Failpoint | None = None
    paths: tuple[str, ...] = ()


def whole_history(run: RunDir, node: str) -> list[Op]:
    """The history of a run, with the events of the second file if it has one."""
    history = read_lines(run.history, Op)
    for entry in reversed(read_lines(run.path / DIARY, DiaryEntry)):
        history[entry.position : entry.position] = _events_of(entry, node)
    return history


def _events_of(entry: DiaryEntry, node: str) -> tuple[Op, Op]:
    if entry.strike is not None:
        return nemesis_events(ARM, node, failpoint=entry.strike._asdict(), paths=entry.paths)
    if entry.happening == "task":
        return nemesis_events(TASK, node, method=entry.name)
    if entry.happening in ("commands", "dump"):
        f = DUMP if entry.happening == "dump" else EXECUTE
        invocation = Op(process=COMMANDS_PROCESS, f=f, key=entry.name)
        return invocation, replace(invocation, type="ok", value=list(entry.executed))
    return nemesis_events(entry.happening, node)
