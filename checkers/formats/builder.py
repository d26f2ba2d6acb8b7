"""Collects and validates the operations of a history file."""

from __future__ import annotations

from collections.abc import Mapping
from sys import intern
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.formats.fields import EventFields
from stormcellar.checkers.formats.independent import Keys, independence
from stormcellar.checkers.formats.operation import Unnamed, operation
from stormcellar.checkers.history import (
    NEMESIS,
    HistoryError,
    Op,
    OpPair,
    PairedHistory,
    Pairing,
    by_invocation,
)
from stormcellar.checkers.models import show

_TIME_MAX: Final = 10**100
"""Explanations convert times to floats, which cannot hold every integer."""
_OF_LOGS: Final = ("send", "poll", "follow", "project", "txn")


class Builder:
    """Each operation is validated by `checkers.history.Pairing` when it is added, so an invalid file is
    refused early, by line. `independent`: values are `[key value]`; None: decide by their shape at last.
    `fields`: the mapping of `--field`. `takes_completions`: a file may have no invocations at all, or
    lack those that came before its first line."""

    def __init__(
        self, independent: bool | None, fields: Mapping[str, str] = {}, takes_completions: bool = False
    ) -> None:
        self.has_invocations: bool | None = None if takes_completions else True
        """None until the first operation shows it. If there are none, each completion gets one right before
        it, so the order of the events is then not that of real time."""
        self.begun_earlier: set[int | str] = set()
        """The processes whose first operation began before the first line. It gets an invocation right before
        its completion, which `cut_off.py` moves to the front."""
        self._takes_excerpts = takes_completions
        self.fields = EventFields(fields)
        self.has_odd_times = False
        """Whether a time was left out because it is no number."""
        self.history: list[Op] = []
        self.independent = independent
        self.reason: str | None = None
        """The reason for taking values for `[key value]` without an option."""
        self.notes = 0
        """The number of maps between the operations that were skipped."""
        self._keys = Keys() if independent else None
        self._unnamed = Unnamed()
        self._pairing = Pairing()
        self._operations: list[OpPair] = []

    def add(self, op: Op) -> None:
        """HistoryError without the position."""
        if not self.has_invocations and op.process != NEMESIS:
            self._add_invocation(op)
        elif op.type != "invoke" and not self._pairing.has_met(op.process) and self._may_be_excerpt(op):
            self.begun_earlier.add(op.process)
            self._add(_invocation(op))
        self._add(op)

    def _may_be_excerpt(self, op: Op) -> bool:
        """A file whose first event has the index 0 has no beginning that could be missing."""
        return self._takes_excerpts and op.process not in (NEMESIS, -1) and self.history[0].index != 0

    def _add_invocation(self, op: Op) -> None:
        """Adds the invocation that belongs to `op`, if the file has only had completions so far."""
        if self.has_invocations is None:
            self.has_invocations = op.type == "invoke"
        elif op.type == "invoke":
            self._become_excerpt(op)
        if not self.has_invocations:
            self._add(_invocation(op))

    def _become_excerpt(self, invocation: Op) -> None:
        """A process can only have had one operation in progress when the file began."""
        done = [op for op in self.history if op.process != NEMESIS and op.type != "invoke"]
        processes = {op.process for op in done}
        if len(processes) < len(done) or not self._may_be_excerpt(invocation):
            raise HistoryError(
                f"this is an invocation, but in the first operation of the file, process {done[0].process} "
                f"completes {done[0].f} and has not invoked it; record the invocations of all operations, "
                "or of none"
            )
        self.has_invocations, self.begun_earlier = True, processes

    def _add(self, op: Op) -> None:
        if abs(op.time) >= _TIME_MAX:
            raise HistoryError(
                f"the time of this {op.f} of process {op.process} must be a number of at most 100 digits, "
                f"not {show(op.time)}"
            )
        if self._keys is not None:
            op = self._keys.unwrap(op)
        if op.f == "txn":
            _share_verbs(op.value)
        done = self._pairing.add(op)
        if done is not None:
            self._operations.append(done)
        self.history.append(op)

    def event(self, form: dict[str, Any]) -> Op | None:
        """As `operation`, and notes what it leaves unused."""
        op = operation(form)
        if op is not None:
            self.fields.note(form)
            if op.time == -1 and form.get(":time") not in (None, -1):
                self.has_odd_times = True
        return op

    def add_foreign(self, op: Op | None) -> None:
        """Adds an operation of another tool, which may have no process. None: a note between them."""
        if op is None:
            self.notes += 1
            return
        if op.process == -1:
            if not self.has_invocations and op.type != "invoke":
                self._unnamed.name(replace(op, type="invoke"))
            op = self._unnamed.name(op)
        self.add(op)

    def finish(self) -> None:
        if self.independent is None:
            self.reason = independence(self.history)
            if self.reason is not None:
                keys = Keys()
                self.history = [keys.unwrap(op) for op in self.history]
                return
        if self.begun_earlier:
            return
        operations = by_invocation([*self._operations, *self._pairing.outstanding()])
        self.history = PairedHistory(self.history, operations)


def _invocation(completion: Op) -> Op:
    return replace(completion, type="invoke", value=_request(completion), error=None, position=None)


def _request(completion: Op) -> Any:
    """The value with which it was probably invoked. A read of `[key value]` was invoked with `[key nil]`."""
    value = completion.value
    if completion.f in _OF_LOGS and isinstance(value, list):
        return [_step_of_log(step) for step in value]
    is_pair = isinstance(value, list) and len(value) == 2 and not isinstance(value[0], list)
    return [value[0], None] if is_pair and completion.f == "read" else value


def _step_of_log(answer: Any) -> Any:
    """The request of a send or a poll. Any other step of a transaction stays as it is."""
    match answer:
        case [":send" | "send" as verb, key, [int() | None, message, *_]]:
            return [verb, key, message]
        case [verb, dict() as by_key]:
            return [verb, *list(by_key)[:1]]
    return answer


def _share_verbs(transaction: Any) -> None:
    """Keeps one copy of each verb, such as `append`: they would be a tenth of a history's memory."""
    if type(transaction) is list:
        for access in transaction:
            if type(access) is list and access and type(access[0]) is str:
                access[0] = intern(access[0])
