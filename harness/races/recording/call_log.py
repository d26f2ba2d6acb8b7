"""Tells the calls of a test apart, and numbers them alike in both runs. Only a call that uses data counts.

A change belongs to the code that has made it, and not to the request that flushes it. So if a request has
flushed its test's earlier changes, the second run flushes them before that request. We flush for no other
request, because the test's session would then hold locks for which the request might wait forever.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from types import FrameType
from typing import NamedTuple

from stormcellar.checkers.serial.statuses import CALL
from stormcellar.harness.races.frameworks.frames import application_frames
from stormcellar.harness.races.model.messages import Frame
from stormcellar.harness.races.model.operations import Committer, Sender
from stormcellar.harness.races.recording.senders import (
    CallKind,
    Entrance,
    Function,
    RunningTest,
    present_sender,
    role_in,
)
from stormcellar.harness.statements.sql.kinds import kind_of


@dataclass(eq=False)
class SeenCall:
    """A direct call that has used data. `number` counts the calls at its `place` in the test. It is no
    operation without a `function`."""

    place: str
    number: int
    kind: CallKind
    function: Function | None = None
    committer: Committer = ""

    @property
    def route(self) -> str:
        return f"{CALL} {self.function.name if self.function else ''}"

    def __call__(self, *event: object) -> None:
        """Does nothing. The call marks its frame as that frame's trace function, which a debugger may come to
        call."""


class Attribution(NamedTuple):
    """The origin of a statement. A statement has this `sender` unless its `call` is an operation. If it
    flushes a change, `frames` are those that have made the change."""

    sender: Sender
    call: SeenCall | None = None
    frames: tuple[Frame, ...] = ()


class CallLog:
    """Knows to which call each statement belongs. It implements `orm_hooks.ChangeListener`. SQLAlchemy only
    sends a change at its next flush, which may be the test's or the next call's. So such a statement belongs
    to whoever has made the change."""

    def __init__(self) -> None:
        self.test = RunningTest("", 0, is_in_fixture=True)
        self.is_paused = False
        self.on_change: Callable[[str, Iterable[str]], None] = lambda verb, tables: None
        """Hears the verb and the tables of each change that the application makes in a session."""
        self.latest: SeenCall | None = None
        self._top: FrameType | None = None
        self._counts = Counter[str]()
        self._unflushed: dict[int, dict[tuple[str, str], Attribution]] = {}
        """For each session, by the verb and the table of the statement that is to come."""
        self._flushing: dict[tuple[str, str], Attribution] = {}
        self._request = 0
        """The number of the latest request."""
        self._of_requests: dict[int, dict[tuple[str, str], int]] = {}
        """As `_unflushed`, with the number of the request that has made each change."""
        self._flushing_of_requests: dict[tuple[str, str], int] = {}
        self.has_flushed_earlier_changes = False
        """Whether the latest request has flushed a session that had changes when it began."""
        self._uncommitted: list[SeenCall] = []
        """The calls since the last commit."""

    def begin(self, file: str, is_in_fixture: bool) -> None:
        self.test = RunningTest(file, threading.get_ident(), is_in_fixture)
        self.latest = self._top = None
        self._counts.clear()
        self._uncommitted.clear()
        for changes in self._unflushed.values():
            changes.update(dict.fromkeys(changes, Attribution("set-up")))

    def begin_request(self) -> None:
        self._request += 1
        self.has_flushed_earlier_changes = False

    def next_number(self, place: str) -> int:
        return self._counts[place]

    @property
    def has_unflushed_changes(self) -> bool:
        return any(self._unflushed.values())

    def attribute(self, statement: str = "") -> Attribution:
        """Finds the origin of the statement that is about to be executed. A command of Redis has no text
        here."""
        if self.is_paused:
            return Attribution("set-up")
        kind = kind_of(statement)
        return self._flushing.get((kind.verb, kind.table)) or self._present(is_write=kind.writes)

    def attribute_in_request(self, statement: str) -> Attribution:
        """A request that shares its test's session also flushes what others have changed before it began."""
        if (kind := kind_of(statement)).writes:
            request = self._flushing_of_requests.get((kind.verb, kind.table))
            change = self._flushing.get((kind.verb, kind.table))
            if request is None and change == Attribution("set-up"):
                return change
            if request != self._request and (request or change):
                return Attribution("leftover")
        return Attribution("background")

    def note_change(self, session: int, verb: str, tables: Iterable[str]) -> None:
        keys = [(verb, table) for table in tables]
        if self.is_paused:
            self.on_change(verb, tables)
            self._of_requests.setdefault(session, {}).update(dict.fromkeys(keys, self._request))
            return
        changes = self._unflushed.setdefault(session, {})
        if self.test.is_in_fixture or self._is_test_acting():
            changes.update({key: Attribution("set-up") for key in keys if key not in changes})
        else:
            self.on_change(verb, tables)
            changes.update(
                dict.fromkeys(keys, self._present(is_write=True)._replace(frames=application_frames()))
            )

    def begin_flush(self, session: int) -> None:
        self._flushing = self._unflushed.setdefault(session, {})
        self._flushing_of_requests = self._of_requests.setdefault(session, {})
        if self._flushing or set(self._flushing_of_requests.values()) - {self._request}:
            self.has_flushed_earlier_changes = True

    def end_flush(self, session: int) -> None:
        self._flushing, self._flushing_of_requests = {}, {}
        self._unflushed.pop(session, None)
        self._of_requests.pop(session, None)

    def note_commit(self) -> None:
        if self.is_paused or not self._uncommitted:
            return
        entrance = present_sender(self.test)
        if not isinstance(entrance, Entrance):
            for call in self._uncommitted:
                call.committer = "test"
        elif self._is_latest(entrance):
            self._uncommitted[-1].committer = "itself"
        self._uncommitted.clear()

    def _is_test_acting(self) -> bool:
        """Whether the innermost code outside of the frameworks is the test's."""
        frame: FrameType | None = sys._getframe()
        while frame is not None and role_in(frame, self.test) in ("framework", "passing"):
            frame = frame.f_back
        return frame is not None and role_in(frame, self.test) in ("test", "set-up")

    def _present(self, is_write: bool) -> Attribution:
        entrance = present_sender(self.test)
        if not isinstance(entrance, Entrance):
            return Attribution(entrance)
        call = self._call_at(entrance)
        if function := entrance.function:
            function = function._replace(rank=function.rank + is_write)
            if call.function is None or function.rank > call.function.rank:
                call.function, call.kind = function, entrance.kind
        return Attribution(entrance.sender, call)

    def _call_at(self, entrance: Entrance) -> SeenCall:
        """The call that has begun at this entrance. A reference to a frame keeps its variables alive after
        its end, and so the rows in a session. We only take one if the frame's trace function is in use, as by
        coverage, and cannot carry a mark."""
        top = entrance.top
        if self.latest is None or not self._is_latest(entrance):
            self.latest = SeenCall(entrance.place, self._counts[entrance.place], entrance.kind)
            self._counts[entrance.place] += 1
            self._uncommitted.append(self.latest)
            if top.f_trace is None and sys.gettrace() is None:
                self._top, top.f_trace = None, self.latest
            else:
                self._top = top
        return self.latest

    def _is_latest(self, entrance: Entrance) -> bool:
        return entrance.top is self._top or entrance.top.f_trace is self.latest
