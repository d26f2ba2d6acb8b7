"""The events in the history of a single node, from its first start on.

Besides the workload's operations, it has commands and dumps as in `checkers/dumps/records.py`, and these
operations of the nemesis. The value of each names the node.

| `f` | further parts of its value |
|---|---|
| `start`, `stop`, `kill`, `set-up` | none |
| `task` | the description's `method` |
| `step` | the armed `failpoint`, and the `paths` below the node's home that fit its step |
| `evict` | the offsets of the pages that a failed sync has `lost`, by path |
| `step-end` | `bit`, which says that the failpoint was reached |

Its times only give the order, because its parts come from different branches of the node's life.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import OPERATIONS
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.step_failures import Failpoint

START: Final = "start"
SHUT_DOWN: Final = "stop"
KILL: Final = "kill"
SET_UP: Final = "set-up"
TASK: Final = "task"
ARM: Final = "step"
EVICT: Final = "evict"
DISARM: Final = "step-end"
LEDGER_FAULTS: Final = (
    RequestedFault(KILL, frozenset([KILL]), frozenset([START]), crashes=True),
    RequestedFault(ARM, frozenset([ARM]), frozenset([DISARM])),
)
COMMANDS_PROCESS: Final = 1000
"""The first process of commands and dumps, which keeps them apart from the workload's operations."""


class Reading(NamedTuple):
    """The final reads that the checkers have judged together, as a range of positions. Each recovery has its
    own, but only the last ones are marked as final."""

    start: int
    end: int


def is_beside_workload(op: Op) -> bool:
    return op.process == NEMESIS or op.f in OPERATIONS


def of_workload(history: Iterable[Op]) -> list[Op]:
    return [op for op in history if not is_beside_workload(op)]


def nemesis_events(f: str, node: str, **value: object) -> tuple[Op, Op]:
    event = Op(process=NEMESIS, type="info", f=f, value={"nodes": [node], **value})
    return event, event


def failpoint_of(armed: Op) -> Failpoint:
    return Failpoint(**armed.value["failpoint"])


def as_read(history: Sequence[Op], reading: Reading) -> list[Op]:
    """The history as it was at the end of these final reads."""
    return [
        replace(op, final=position >= reading.start) for position, op in enumerate(history[: reading.end])
    ]


def last_life(history: Sequence[Op]) -> Sequence[Op]:
    """The events since the node's last start."""
    starts = [position for position, op in enumerate(history) if (op.process, op.f) == (NEMESIS, START)]
    return history[max(starts, default=0) :]


def precedes_restart(history: Sequence[Op], position: int) -> bool:
    """Whether this event belongs to a life in which a failpoint was armed."""
    faults = [op.f for op in history[:position] if op.process == NEMESIS and op.f in (ARM, KILL)]
    return faults[-1:] == [ARM]
