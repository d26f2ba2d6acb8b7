"""The turns of a script, and the file that holds them together with the operations."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.formats.jsonl import encode_line
from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import LeftScript

WAIT_NS: Final = 2_000_000_000
EITHER: Final = " or "

Moment = Literal["start", "end", "sent", "request", "answered", "response", "pause", "stop", "watch"]
"""The `start` and the `end` of an operation or a fault, or one of the four moments of a step. Its request is
`sent`, the `request` is let through, the receiver has `answered`, and the `response` is let through. A script
holds `start`, `request` and `response` until their turn, and it waits for the others. A `pause` only
lets time pass. A `stop` is a thread's loss of the processor, which has no place in the order. Neither
has a `watch`, which makes the simulator record the variables that threads share."""


class StepName(msgspec.Struct, frozen=True, omit_defaults=True):
    """A step, as one of those that an operation causes, or that a node sends for no operation. `number`
    counts the steps with the same sender, receiver and shape.

    A worker polls any number of times, so with `finds`, only the steps that returned something count. Any
    worker may get a job, so `sender` can list several, as in `worker1 or worker2`, whose steps count
    together."""

    sender: str
    receiver: str
    shape: str
    number: int = 1
    finds: bool = False

    @property
    def senders(self) -> list[str]:
        return self.sender.split(EITHER)


class Place(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where a thread of a node stops. `call` counts the calls within the line that have returned."""

    node: str
    file: str
    line: int
    call: int = 0


class Turn(msgspec.Struct, frozen=True, omit_defaults=True):
    """One moment in the order of a script. `operation` is the `index` of an operation or a fault in the
    schedule, or None for the work of a job.

    A turn comes at least `pause_ns` after the one before it. If it has not happened `wait_ns` later, for
    example because it waits for a lock, the script continues without it."""

    turn: Moment
    operation: int | None = None
    step: StepName | None = None
    pause_ns: int = 0
    wait_ns: int = WAIT_NS
    place: Place | None = None

    @property
    def key(self) -> Key:
        return self.turn, self.operation, self.step

    @property
    def is_of_whole_operation(self) -> bool:
        """Whether a run can follow it without seeing the steps inside of its operations."""
        return self.turn in ("start", "end", "pause")


Key = tuple[Moment, int | None, StepName | None]


class _Line(msgspec.Struct):
    turn: str = ""


def split_turns(data: bytes) -> tuple[bytes, list[Turn]]:
    """Takes the turns out of a schedule's lines, and returns the remaining lines and the turns. Raises
    ValueError."""
    others, turns = [], []
    for line in data.splitlines(keepends=True):
        if b'"turn"' in line and msgspec.json.decode(line, type=_Line).turn:
            turns.append(msgspec.json.decode(line, type=Turn))
        else:
            others.append(line)
    return b"".join(others), turns


def schedule_text(operations: Sequence[Op], turns: Iterable[Turn]) -> bytes:
    """The content of `schedule.jsonl`. In the file, a turn names its operation by the line, counted from
    0."""
    lines = {op.index: line for line, op in enumerate(operations)}
    own = [replace(it, operation=None if it.operation is None else lines[it.operation]) for it in turns]
    return b"".join([*map(encode_line, operations), *(msgspec.json.encode(it) + b"\n" for it in own)])


def in_sequence(operations: Iterable[Op], wait_ns: int, pause_ns: int = 0) -> list[Turn]:
    """The turns in which these operations or faults run one after another, with a pause before each."""
    return [
        turn
        for op in operations
        for turn in (Turn("start", op.index, pause_ns=pause_ns), Turn("end", op.index, wait_ns=wait_ns))
    ]


def left_script(missed: Sequence[Turn]) -> list[LeftScript]:
    """The note for a run that has left its script, if it has."""
    step = missed[0].step if missed else None
    return [] if step is None else [LeftScript(step.sender, step.receiver, step.shape)]
