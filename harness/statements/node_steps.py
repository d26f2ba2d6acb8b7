"""The steps of a database's nodes: each message to another node, and each sync of a disk.

Unlike a `Step`, a message has no response, because many protocols between nodes have none, or send it over
another connection. `messages.jsonl` keeps the steps of an invalid run.
"""

from __future__ import annotations

import linecache
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

import msgspec

from stormcellar.harness.statements.origin import Origin

SYNC: Final = "sync."
"""The start of the name of a sync."""
REPLY: Final = "-reply"
TO_SERVICE: Final = "to-service."
FROM_SERVICE: Final = "from-service."
"""The starts of the names of the messages to and from Maelstrom's services."""

Kind = Literal["message", "sync", "fault"]

CALLERS_MAX: Final = 4
"""The innermost lines of a message, among which one is chosen."""


class Payload(ABC):
    """What a step says. Few steps are ever shown, so subclasses decode their data only when asked."""

    call: object = None
    """Is the same for a request and its reply, between the same two nodes."""
    is_reply = False
    is_routine = False
    """Whether it is known to explain nothing unless it has the key of an operation."""

    @property
    @abstractmethod
    def name(self) -> str:
        """What distinguishes it from other kinds of step, as one word that `--faults` can take."""

    @property
    @abstractmethod
    def text(self) -> str: ...


@dataclass
class Plain(Payload):
    name: str = ""
    text: str = ""


@dataclass(eq=False, slots=True)
class NodeStep:
    """Only a message has a `receiver`. `origins` are the line that sent it, and its callers. `arrived_ns` is
    None until it has arrived, or a sync is complete. `fate` says what the fault `step` did to it."""

    kind: Kind
    sender: str
    receiver: str
    payload: Payload
    sent_ns: int
    origins: Sequence[tuple[str, int, str]] = ()
    arrived_ns: int | None = None
    fate: str = ""


class StoredStep(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of `messages.jsonl`. Times count from the start of the history, and `source` is the text of the
    `origin`'s line."""

    kind: Kind
    sent_ns: int
    sender: str
    receiver: str
    name: str
    text: str
    arrived_ns: int | None = None
    fate: str = ""
    call: str = ""
    is_reply: bool = False
    is_routine: bool = False
    origin: Origin | None = None
    source: str = ""


def encoded(steps: Collection[NodeStep], start_ns: int) -> bytes:
    linecache.checkcache()
    names = defaultdict[tuple[str, int, str], set[str]](set)
    for step in steps:
        for origin in step.origins:
            names[origin].add(step.payload.name)

    def origin_of(step: NodeStep) -> Origin | None:
        """Skips a helper through which all kinds of message pass."""
        nearest = step.origins[:CALLERS_MAX]
        return Origin(*min(nearest, key=lambda origin: len(names[origin]))) if nearest else None

    return msgspec.json.Encoder().encode_lines(_stored(step, origin_of(step), start_ns) for step in steps)


def _stored(step: NodeStep, origin: Origin | None, start_ns: int) -> StoredStep:
    payload = step.payload
    return StoredStep(
        step.kind,
        step.sent_ns - start_ns,
        step.sender,
        step.receiver,
        payload.name,
        payload.text.encode(errors="replace").decode(),
        None if step.arrived_ns is None else step.arrived_ns - start_ns,
        step.fate,
        "" if payload.call is None else repr(payload.call),
        payload.is_reply,
        payload.is_routine,
        origin,
        linecache.getline(origin.file, origin.line).strip() if origin else "",
    )


def read_node_steps(path: Path) -> list[StoredStep]:
    """Returns nothing for a run without the file, and the intact beginning of a damaged one."""
    steps: list[StoredStep] = []
    with suppress(OSError, UnicodeDecodeError, msgspec.MsgspecError), path.open("rb") as file:
        steps.extend(map(msgspec.json.Decoder(StoredStep).decode, file))
    return steps
