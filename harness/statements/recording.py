"""What a run has recorded beside its history, and the file `steps.jsonl` that keeps it."""

from __future__ import annotations

import linecache
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple, Protocol, runtime_checkable

import msgspec

from stormcellar.harness.statements.step import Origin, Step, StepMishap
from stormcellar.harness.statements.wire import Content, ProtocolName

FORMAT: Final = 2
"""Format 1 has no steps with the protocol `file`."""
SOURCE_LINES: Final = range(-2, 4)
"""The lines that are kept around each place, because a call may take several."""


class ThreadStop(NamedTuple):
    """A thread was preempted before a line if `call` is 0, and otherwise after that call within the line."""

    node: str
    operation: int | None
    time_ns: int
    duration_ns: int
    file: str
    line: int
    call: int = 0


class VariableUse(NamedTuple):
    """A thread was at a place, as in `ThreadStop`, whose line uses a variable that threads share. `variable`
    is unique within the node."""

    node: str
    operation: int | None
    thread: int
    time_ns: int
    file: str
    line: int
    call: int
    variable: tuple[int, int]
    changes: bool


@dataclass(frozen=True, slots=True)
class Recording:
    """The steps and the stops of threads. The history began at `start_ns` on their clock. `sources` has the
    lines of the application as they were at the time, by `FILE:LINE`."""

    steps: Sequence[Step] = ()
    stops: Sequence[ThreadStop] = ()
    start_ns: int = 0
    sources: Mapping[str, str] = field(default_factory=dict)
    uses: Sequence[VariableUse] = ()
    """Only a script with a `watch` has these, and they are not stored."""
    epoch_ns: int = 0
    """What the nodes' clocks showed when that of the steps was at 0. It is not stored."""

    def source(self, file: str, line: int) -> str:
        """The text of a line, which is empty if its file cannot be read."""
        known = self.sources.get(f"{file}:{line}")
        return linecache.getline(file, line).rstrip() if known is None else known


@runtime_checkable
class RecordsSteps(Protocol):
    """A cluster that sees the requests of its nodes."""

    def recording(self, start_ns: int) -> Recording:
        """What it has recorded since `start_ns` on its clock."""


class _Head(msgspec.Struct, tag="head"):
    format: int
    start_ns: int


class _Source(msgspec.Struct, tag="source"):
    file: str
    line: int
    text: str


class _Stop(msgspec.Struct, tag="stop"):
    stop: ThreadStop


class _Step(msgspec.Struct, tag="step", omit_defaults=True):
    """The fields are those of `Step`."""

    sender: str
    receiver: str
    connection: int
    protocol: ProtocolName
    text: str
    shape: str
    result: str
    sent_ns: int
    operation: int | None = None
    origin: Origin | None = None
    arrived_ns: int | None = None
    answered_ns: int | None = None
    delivered_ns: int | None = None
    interference: str = ""
    mishap: StepMishap | None = None
    error: str = ""
    is_chatter: bool = False
    is_empty: bool = False
    is_in_transaction: bool = False


@dataclass(eq=False)
class Decoded(Content):
    """A content that is already text, because it was read from a file."""

    text: str = ""
    shape: str = ""
    result: str = ""
    error: str = ""
    is_chatter: bool = False
    is_empty: bool = False
    is_in_transaction: bool = False


def encoded(recording: Recording) -> bytes:
    """The contents of `steps.jsonl`."""
    return msgspec.json.Encoder().encode_lines(_records(recording))


def _records(recording: Recording) -> Iterator[msgspec.Struct]:
    yield _Head(FORMAT, recording.start_ns)
    places = {step.origin[:2] for step in recording.steps if step.origin}
    places |= {(stop.file, stop.line) for stop in recording.stops}
    linecache.checkcache()
    for file, line in sorted(
        {(file, line + more) for file, line in places for more in SOURCE_LINES if line + more > 0}
    ):
        yield _Source(file, line, recording.source(file, line))
    yield from map(_Stop, recording.stops)
    for step in recording.steps:
        yield _Step(*[getattr(step, name) for name in _Step.__struct_fields__])


def read_recording(path: Path) -> Recording:
    """Returns an empty recording for a run without the file, and the intact beginning of a damaged one."""
    steps: list[Step] = []
    stops: list[ThreadStop] = []
    sources: dict[str, str] = {}
    start_ns = 0
    decoder = msgspec.json.Decoder(_Head | _Source | _Stop | _Step)
    with suppress(OSError, UnicodeDecodeError, msgspec.MsgspecError), path.open("rb") as file:
        for record in map(decoder.decode, file):
            match record:
                case _Head():
                    start_ns = record.start_ns
                case _Source():
                    sources[f"{record.file}:{record.line}"] = record.text
                case _Stop():
                    stops.append(record.stop)
                case _Step():
                    steps.append(_step(record))
    return Recording(steps, stops, start_ns, sources)


def _step(record: _Step) -> Step:
    fields = msgspec.structs.asdict(record)
    content = Decoded(**{name: fields.pop(name) for name in Decoded.__dataclass_fields__})
    return Step(content=content, **fields)
