"""Steps: the requests that nodes and clients send to other nodes, each with its response.

A step is an SQL statement, a Redis command, an HTTP request, a simulated program's use of a file, or a write
in a protocol that we do not know. The search holds, orders and loses single steps, and the explanation of a
failure lists them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Literal, NamedTuple

from stormcellar.harness.statements import http_wire
from stormcellar.harness.statements.datastores.base import DataStore, Role
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.datastores.kinds import BY_PROTOCOL
from stormcellar.harness.statements.origin import Origin as Origin
from stormcellar.harness.statements.other_wire import OtherWire
from stormcellar.harness.statements.wire import Content, ProtocolName, Wire

_COUNTS = re.compile(r"SELECT (?:(?! FROM |\bNOT\b).)*?\b(count|exists) ?\(", re.IGNORECASE)
_RUN, _OPERATION = slice(3, 19), slice(19, 35)
"""The two halves of the trace's id in a `traceparent`."""


class StepMishap(NamedTuple):
    """What a random fault of connections did to one side of a step. `seconds` is its delay, or how long its
    client stayed."""

    side: Literal["request", "response"]
    action: Literal["reset", "slow", "disconnect"]
    seconds: float

    @property
    def phrase(self) -> str:
        return {
            "reset": f"the connection was reset, and the {self.side} was lost",
            "slow": f"the {self.side} was delayed by {self.seconds * 1000:,.0f} ms",
            "disconnect": "the client left without waiting for the response",
        }[self.action]


@dataclass(eq=False, slots=True)
class Step:
    """One request with its response. Times are nanoseconds on the clock of whoever feeds `Steps`, and are
    None for what has not happened."""

    sender: str
    receiver: str
    connection: int
    """A number that no other connection has."""
    protocol: ProtocolName
    operation: int | None
    """The position in the history of the invocation on whose behalf it was sent. It is None for work that no
    operation waits for, such as the job of a worker."""
    origin: Origin | None
    content: Content
    sent_ns: int
    arrived_ns: int | None = None
    answered_ns: int | None = None
    delivered_ns: int | None = None
    """The time at which the response reached the sender."""
    interference: str = ""
    """What the test did to it, as a phrase such as "held for 30 ms" or "the response was lost"."""
    mishap: StepMishap | None = None
    callers: Sequence[Origin] = ()
    """The lines of the application that led to `origin`, from the inside out. They are not stored."""
    catalog: Catalog | None = None
    """The catalog of its receiver, if a search has read it. It is not stored."""
    unreadable: str = ""
    """Why the reader of its connection has given up, if it has. It is not stored."""

    def suffer(self, mishap: StepMishap) -> None:
        """Notes what a random fault did to it."""
        self.mishap, self.interference = mishap, mishap.phrase

    @property
    def store(self) -> DataStore | None:
        """The kind of database to which it was sent, if any."""
        return BY_PROTOCOL.get(self.protocol)

    @property
    def uses_tables(self) -> bool:
        """See `DataStore.has_tables`."""
        return self.store is not None and self.store.has_tables

    @property
    def can_be_lost(self) -> bool:
        """See `DataStore.is_embedded`."""
        return self.store is None or not self.store.is_embedded

    @property
    def uses_keys(self) -> bool:
        return self.store is not None and not self.store.has_tables

    @property
    def uses_files(self) -> bool:
        """Such a step also `uses_keys`, which are the names of the files."""
        return self.protocol == "file"

    @property
    def roles(self) -> Role:
        return Role.NONE if self.store is None else self.store.roles(self.shape)

    @property
    def text(self) -> str:
        """Exactly what was sent, with the parameters in their places and with passwords masked."""
        return self.content.text

    @property
    def shape(self) -> str:
        """The text without its values, such as `SELECT stock FROM items WHERE name = ?`, `GET ?` or
        `POST /orders/?`. It does not depend on whether the driver prepares the statement."""
        return self.content.shape

    @property
    def is_chatter(self) -> bool:
        """Whether it is a login, or something else that a driver sends by itself."""
        return self.content.is_chatter

    @property
    def is_sent(self) -> bool:
        """False while a part of the request, such as the body after the head, is still to be written."""
        return self.content.is_sent

    @property
    def result(self) -> str:
        """The response, such as `(1)`, `2 rows`, `nil` or `201 Created`. It is empty until there is one."""
        return self.content.result

    @property
    def is_empty(self) -> bool:
        """Whether the response says that nothing was found or changed, as that to an idle worker does."""
        return self.content.is_empty

    @property
    def has_found_nothing(self) -> bool:
        """As `is_empty`, but also for a count of 0. Any other 0, such as a maximum, may come from a row."""
        return self.is_empty or (self.result in ("(0)", "(false)") and bool(_COUNTS.match(self.shape)))

    @property
    def error(self) -> str:
        """The code of a failure: an SQLSTATE, the first word of Redis' error, or a status from 400 on."""
        return self.content.error

    @property
    def has_failed(self) -> bool:
        return bool(self.content.error)

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is open on its connection after the response."""
        return self.content.is_in_transaction


@dataclass(eq=False, slots=True)
class Dialogue:
    """What is known about one connection. Both of its ends share it, and it may outlive many runs."""

    number: int = 0
    wire: Wire | None = None
    waiting: dict[Content, Step] = field(default_factory=dict)
    """The steps that have no complete response yet, the oldest first."""
    unreadable: str = ""
    """Why its first reader has given up."""


class Steps:
    """Records steps from the bytes that are written to connections. It does no I/O and reads no clock, so the
    simulator and a relay between real processes can both feed it."""

    def __init__(self, cwd: Path | None = None) -> None:
        """`cwd` is the directory in which the application runs."""
        self._cwd = cwd or Path()
        self.catalogs: Mapping[str, Catalog] = {}
        """By the names of the databases' nodes."""
        self.recorded: list[Step] = []
        """The steps since the last `take`, in the order in which they were sent."""
        self._runs = count(1)
        self._connections = count(1)
        self.run = f"{next(self._runs):016x}"
        """The first half of the trace ids that the operations of this run must have (see `traced_run`)."""

    def take(self) -> list[Step]:
        """Returns the recorded steps, and begins a new run. Whatever a node still does for an operation of an
        earlier run belongs to no operation, because the positions in the history start again.

        A worker's request that still awaits its response also belongs to the new run, because that response
        may be the run's first job."""
        taken = self.recorded
        waiting = [step for step in taken if step.answered_ns is None and step.operation is None]
        self.recorded = [step for step in waiting if step.protocol != "other"]
        self.run = f"{next(self._runs):016x}"
        return taken

    def request(
        self,
        dialogue: Dialogue,
        sender: str,
        receiver: str,
        data: bytes,
        cause: str,
        origins: Sequence[Origin],
        now_ns: int,
    ) -> list[Step]:
        """Takes a write of the side that opened the connection, and returns the steps that it begins or
        continues. `cause` is the `traceparent` of the writer, or empty. `origins` are the writer's line and
        its callers."""
        if not dialogue.number:
            dialogue.number = next(self._connections)
        if dialogue.wire is None:
            dialogue.wire = _wire_for(data)
        try:
            contents = dialogue.wire.request(data)
        except (ValueError, RecursionError) as error:
            contents = _give_up(dialogue, error).request(data)
        steps, origin = [], next(iter(origins), None)
        for content in contents:
            if (step := dialogue.waiting.get(content)) is None:
                who = sender, receiver, dialogue.number, dialogue.wire.protocol, self.operation_of(cause)
                step = dialogue.waiting[content] = Step(*who, origin, content, now_ns, callers=origins[1:])
                step.catalog, step.unreadable = self.catalogs.get(receiver), dialogue.unreadable
                if origin is None and (place := content.place):
                    step.origin = Origin(str(self._cwd / place[0]), *place[1:])
                self.recorded.append(step)
            steps.append(step)
        return steps

    def response(self, dialogue: Dialogue, data: bytes, now_ns: int) -> list[Step]:
        """Takes a write of the side that accepted the connection, and returns the steps whose responses it
        completes. Empty `data` means that this side has closed the connection."""
        if dialogue.wire is None:
            dialogue.wire = _wire_for_greeting(data)
        try:
            contents = dialogue.wire.response(data) if data else dialogue.wire.end()
        except (ValueError, RecursionError) as error:
            _give_up(dialogue, error)
            return []
        steps = [dialogue.waiting.pop(content) for content in contents if content in dialogue.waiting]
        for step in steps:
            step.answered_ns = now_ns
        return steps

    def operation_of(self, cause: str) -> int | None:
        """The position of the invocation that a `traceparent` stands for, if it is of this run."""
        return traced_operation(cause) if cause[_RUN] == self.run else None


def traced_operation(cause: str) -> int | None:
    """The position of the invocation that one of our own `traceparent`s stands for, unless it is empty."""
    return int(cause[_OPERATION], 16) - 1 if cause else None


def _wire_for(first_bytes: bytes) -> Wire:
    for store in BY_PROTOCOL.values():
        if store.startup and store.startup.match(first_bytes):
            return store.wire()
    return http_wire.HttpWire() if http_wire.STARTUP.match(first_bytes) else OtherWire()


def _wire_for_greeting(first_bytes: bytes) -> Wire:
    for store in BY_PROTOCOL.values():
        if store.greeting and store.greeting.match(first_bytes):
            return store.wire()
    return OtherWire()


def _give_up(dialogue: Dialogue, error: Exception) -> Wire:
    """Stops reading a connection that only began like a known protocol, or that is encrypted from now on."""
    dialogue.unreadable = str(error) or type(error).__name__
    for step in dialogue.waiting.values():
        step.unreadable = dialogue.unreadable
    dialogue.waiting.clear()
    dialogue.wire = OtherWire()
    return dialogue.wire
