"""Checks the watches of a store that numbers all its changes, by the guarantees that etcd documents.

    f          invocation                       completion
    change     values: by key; null deletes     revision, or null if nothing has changed
    snapshot   prefix                           revision, values
    watch      prefix, after: a revision        responses, if any have arrived yet
    poll       optional: until, silent_s        responses
    compact    revision

The values of the operations are maps, and no value is written to a key twice. A `poll` continues the last
watch of its process. A response is `{"events": [[key, value, revision], ...]}`, `{"progress": revision}` or
`{"compacted": revision}`.

The store's log is put together from the acknowledged changes and from the events of all watches. Each watch
must then be a piece of that log which begins right after its start. It may end anywhere, because nobody
promises when an event arrives. But a poll with `until` says that its client has already waited for that
revision for `silent_s` seconds without any fault, so the watch must get further now.

These are the guarantees, each with its violations:

- Events are ordered and unique: `reordered-event`, `repeated-event`.
- No event is left out between two that arrive: `missed-write`, `missed-deletion`.
- The events of one revision arrive in one response: `split-revision`.
- A watch begins or resumes right after the revision that it names, and only has the keys of its prefix:
  `event-before-start`, `out-of-range`, or a missed event.
- A report of progress comes after all events up to its revision, and never goes back: `early-progress`,
  `regressed-progress`.
- Once the faults are healed, an open watch delivers the last change of its keys: `silent-watch`.
- A compaction only ends a watch that still needs a forgotten revision: `needless-compaction`.
- Each change has one revision of its own, above all that clients had seen before it began:
  `changed-revision`, `shared-revision`, `older-revision`.
- Events and snapshots only show changes that were made, and a snapshot has all of them up to its revision:
  `unwritten-value`, `wrong-snapshot`.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final, NamedTuple

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import HistoryError, Op, OpPair, pair
from stormcellar.checkers.models import show
from stormcellar.checkers.op_errors import without_prefix
from stormcellar.checkers.operations import SHOWN, counted, describe_as, joined, refuse_others, some_keys
from stormcellar.checkers.shapes import (
    NIL,
    NUMBER,
    TEXT,
    Either,
    Fields,
    ListOf,
    MapOf,
    Misfit,
    Row,
    Shape,
    Simple,
    demand_answer,
    demand_request,
    is_number,
)
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.checkers.violations import Violation, judged

OPERATIONS: Final = ("change", "snapshot", "watch", "poll", "compact")

_VALUE: Final = Simple(
    "a number, a text or nil", lambda value: isinstance(value, str | None) or is_number(value)
)
_VALUES: Final = MapOf("value", _VALUE)
_EVENTS: Final = ListOf("event", Row({"key": TEXT, "value": _VALUE, "revision": NUMBER}))


class _Response(Shape):
    FIELDS: Final = {"events": _EVENTS, "progress": NUMBER, "compacted": NUMBER}

    def misfit(self, value: Any) -> Misfit | None:
        if not isinstance(value, dict) or not value or not value.keys() <= self.FIELDS.keys():
            return Misfit(value, "a map with events, progress or compacted")
        return Fields({}, self.FIELDS).misfit(value)


_RESPONSES: Final = ListOf("response", _Response())
_REQUESTS: Final = {
    "change": Fields({"values": _VALUES}),
    "snapshot": Fields({"prefix": TEXT}),
    "watch": Fields({"prefix": TEXT, "after": NUMBER}),
    "compact": Fields({"revision": NUMBER}),
}
_LAST_POLL: Final = Fields({"until": NUMBER, "silent_s": NUMBER})
ANSWERS: Final = {
    "change": Fields({"revision": Either(NUMBER, NIL)}),
    "snapshot": Fields({"revision": NUMBER, "values": _VALUES}),
    "watch": Fields({}, {"responses": _RESPONSES}),
    "poll": Fields({"responses": _RESPONSES}),
}


class Event(NamedTuple):
    """An entry of the log. Its `value` is None for a deletion."""

    revision: int
    key: str
    value: Any

    def __str__(self) -> str:
        if self.value is None:
            return f"the deletion of {self.key} at revision {self.revision}"
        return f"the write of {show(self.value)} to {self.key} at revision {self.revision}"


class Watches:
    """A `Checker`. The operations of each key of the history use a range of the store's keys of their own.
    Without `fresh_snapshots`, a snapshot may be stale, as at etcd's level `serializable`."""

    name = "watches"
    scope = Scope(OPERATIONS)

    def __init__(self, fresh_snapshots: bool = True) -> None:
        self._fresh_snapshots = fresh_snapshots

    def check(self, history: list[Op]) -> Verdict:
        refuse_others(pair(history), (), "watched keys", OPERATIONS)
        operations = [operation for operation in pair(history) if operation.outcome != "fail"]
        for operation in operations:
            _demand_shapes(operation)
        failed = [each for each in pair(history) if each.f == "change" and each.outcome == "fail"]
        log, watches = Log(operations, failed), _watches(pair(history))
        found = [*log.conflicts, *_in_real_time(operations, log, self._fresh_snapshots)]
        if not found:  # otherwise there is no single log with which to compare
            for watch in watches:
                found += watch.violations(log)
            for operation in operations:
                if operation.f == "snapshot" and operation.outcome == "ok":
                    found += _against_snapshot(operation, log)
        count = sum(len(_events(operation)) for operation in operations)
        if not found and not count:
            return Verdict(self.name, Status.VACUOUS, "no watch has delivered an event")
        holds = f"events on {counted(len(watches), 'watch', 'watches')} are ordered, unique and without gaps"
        return judged(self.name, found, count, holds, _in_words)


class Log:
    """What the history shows of the store's changes. `witnesses` has an operation that proves each event, and
    `revisions` has the revision of each change that is known to have one, by its position in the history.
    The `failed` changes only serve to explain an event that should not exist."""

    def __init__(self, operations: Sequence[OpPair], failed: Sequence[OpPair] = ()) -> None:
        self._failed = failed
        self.witnesses: dict[Event, OpPair] = {}
        self.revisions: dict[int, int] = {}
        self.conflicts: list[Violation] = []
        self._owners: dict[int, OpPair] = {}
        self._writes: dict[tuple[str, Any], OpPair] = {}
        self._doubtful_deletions: dict[str, list[OpPair]] = defaultdict(list)
        for change in operations:
            if change.f == "change":
                self._note_change(change)
        shown = [(event, operation) for operation in operations for event in _events(operation)]
        for event, operation in shown:
            if event.value is not None:
                self._note_write(event, operation)
        self._unowned: dict[str, set[int]] = defaultdict(set)
        for event, operation in shown:
            if event.value is None:
                self._note_deletion(event, operation)
        self._events = sorted(self.witnesses, key=lambda event: (event.revision, event.key))
        self.by_key: dict[str, list[Event]] = defaultdict(list)
        for event in self._events:
            self.by_key[event.key].append(event)

    def between(self, after: int, until: int) -> Sequence[Event]:
        return self._events[_place(self._events, after) : _place(self._events, until)]

    def write_of(self, key: str, value: Any, before: OpPair) -> OpPair | None:
        """The change that wrote this value, if it began before the other operation ended."""
        change = self._writes.get((key, value))
        return change if change is not None and change.start < (before.end or 0) else None

    def may_have_deleted(self, key: str, before: OpPair) -> list[OpPair]:
        """The changes that may have deleted the key by then, although their results do not show it."""
        return [change for change in self._doubtful_deletions[key] if change.start < (before.end or 0)]

    def _note_change(self, change: OpPair) -> None:
        values = change.invoke.value["values"]
        revision = change.answer["revision"] if change.outcome == "ok" else None
        for key, value in values.items():
            if value is None and (change.outcome != "ok" or len(values) > 1):
                self._doubtful_deletions[key].append(change)
            elif value is not None and self._writes.setdefault((key, value), change) is not change:
                raise HistoryError(f"event {change.start}: {value} is written to {key} for a second time")
        if revision is not None:
            self._give(revision, change, change)
        elif change.outcome == "ok" and any(value is not None for value in values.values()):
            raise HistoryError(f"event {change.end}: a change that writes a value must return its revision")

    def _give(self, revision: int, change: OpPair, witness: OpPair) -> None:
        """Notes the revision of a change. If it has several keys, it may have deleted a missing one."""
        known, owner = (
            self.revisions.setdefault(change.start, revision),
            self._owners.setdefault(revision, change),
        )
        if known != revision:
            text = f"one change has the revisions {known} and {revision}"
            self.conflicts.append(Violation("changed-revision", text, [change, witness]))
        elif owner is not change:
            text = f"two changes have the revision {revision}"
            self.conflicts.append(Violation("shared-revision", text, [owner, change]))
        values = change.invoke.value["values"]
        for key, value in values.items():
            if value is not None or len(values) == 1:
                self.witnesses.setdefault(Event(revision, key, value), witness)

    def _note_write(self, event: Event, witness: OpPair) -> None:
        if event in self.witnesses:
            return
        if (change := self.write_of(event.key, event.value, witness)) is None:
            self.conflicts.append(self._unwritten(event, witness))
        else:
            self._give(event.revision, change, witness)

    def _note_deletion(self, event: Event, witness: OpPair) -> None:
        if event in self.witnesses:
            return
        self.witnesses[event] = witness
        possible = self.may_have_deleted(event.key, witness)
        if (owner := self._owners.get(event.revision)) is not None:
            if not any(change is owner for change in possible):
                text = f"a watch delivered {event}, but another change has that revision"
                self.conflicts.append(Violation("shared-revision", text, [owner, witness]))
            return
        self._unowned[event.key].add(event.revision)
        unplaced = [
            change for change in self._doubtful_deletions[event.key] if change.start not in self.revisions
        ]
        if not possible or len(self._unowned[event.key]) > len(unplaced):
            self.conflicts.append(self._unwritten(event, witness))

    def _unwritten(self, event: Event, witness: OpPair) -> Violation:
        """Several failed changes may have deleted one key, and the history cannot tell which has taken
        effect. So it shows the latest one for each kind of error."""
        text = f"a watch delivered {event}, which nobody has made"
        fitting = [
            each for each in self._failed if each.start < (witness.end or 0) and _asks_for(each, event)
        ]
        by_error = {re.sub(r"\d+", "", _error_of(change)): change for change in fitting}
        shown = sorted(by_error.values(), key=lambda change: change.start)[-SHOWN:]
        if fitting:
            text += " successfully"
        if len(fitting) > 1:
            text += f", but which fits any of {len(fitting):,} failed changes"
        if len(fitting) > len(shown):
            text += f" ({len(shown)} shown)"
        return Violation("unwritten-value", text, [*shown, witness])


def _asks_for(change: OpPair, event: Event) -> bool:
    match change.invoke.value:  # nothing has demanded a shape of failed operations
        case {"values": {**values}}:
            return (event.key, event.value) in values.items()
    return False


def _error_of(change: OpPair) -> str:
    return without_prefix(change.completion.error) if change.completion and change.completion.error else ""


@dataclass
class Watch:
    """The operation that has `opened` a watch, and each of its `responses` with the operation that got it.
    `last_polls` are those with `until`."""

    opened: OpPair
    last_polls: list[OpPair] = field(default_factory=list, kw_only=True)
    responses: list[tuple[dict[str, Any], OpPair]] = field(default_factory=list)

    def violations(self, log: Log) -> Iterator[Violation]:
        """At most one of each kind, because one fault of a watch tends to affect many events."""
        kinds = set()
        for violation in chain(self._all_violations(log), self._regressions(), self._silences()):
            if violation.kind not in kinds:
                kinds.add(violation.kind)
                yield violation

    def _all_violations(self, log: Log) -> Iterator[Violation]:
        prefix, after = self.opened.invoke.value["prefix"], self.opened.invoke.value["after"]
        everything = {event for response, _ in self.responses for event in _events_in(response)}
        delivered: dict[Event, OpPair] = {}
        position = after
        for response, by in self.responses:
            begun_at = position
            for event in _events_in(response):
                if not event.key.startswith(prefix):
                    yield self._broke("out-of-range", f"delivered {event}, which is outside its range", by)
                elif event in delivered:
                    yield self._broke("repeated-event", f"delivered {event} twice", delivered[event], by)
                elif event.revision <= after:
                    text = f"delivered {event}, which is from before its start"
                    yield self._broke("event-before-start", text, by)
                elif event.revision < position:
                    yield self._broke("reordered-event", f"delivered {event} after revision {position}", by)
                elif event.revision == begun_at:
                    text = f"delivered {event} apart from the rest of its revision"
                    yield self._broke("split-revision", text, by)
                delivered.setdefault(event, by)
                position = max(position, event.revision)
            for event in log.between(begun_at, position):
                if event.key.startswith(prefix) and event not in everything:
                    kind = "missed-deletion" if event.value is None else "missed-write"
                    text = f"came to revision {position} without {event}"
                    yield self._broke(kind, text, log.witnesses[event], by)
            for event in log.between(position, response.get("progress", position)):
                if event.key.startswith(prefix):
                    text = f"reported progress up to revision {response['progress']} before {event}"
                    yield self._broke("early-progress", text, log.witnesses[event], by)
                    break
            if "compacted" in response and response["compacted"] <= position + 1:
                text = f"was at revision {position}, but a compaction at {response['compacted']} ended it"
                yield self._broke("needless-compaction", text, by)

    def _regressions(self) -> Iterator[Violation]:
        """The start of a watch does not count, because it may lie in the future."""
        highest, shown_by = 0, self.opened
        for response, by in self.responses:
            if response.get("progress", highest) < highest:
                text = f"reported progress up to revision {response['progress']} after revision {highest}"
                yield self._broke("regressed-progress", text, shown_by, by)
            if _reached(response) > highest:
                highest, shown_by = _reached(response), by

    def _silences(self) -> Iterator[Violation]:
        after = self.opened.invoke.value["after"]
        for poll in self.last_polls:
            until, silent_s = poll.invoke.value["until"], poll.invoke.value["silent_s"]
            position = max([after, *[_reached(each) for each, by in self.responses if by.start < poll.start]])
            is_alive = any("compacted" in each or _reached(each) > position for each in _responses(poll))
            if position < until and not is_alive:
                text = (
                    f"came to revision {position}, and then stayed silent for the recovery limit of "
                    f"{silent_s:g} s, although its keys have changed at revision {until}"
                )
                yield self._broke("silent-watch", text, poll)

    def _broke(self, kind: str, what: str, *operations: OpPair) -> Violation:
        asked = self.opened.invoke.value
        text = f"a watch of {_range(asked['prefix'])} after revision {asked['after']} {what}"
        involved = {operation.start: operation for operation in (self.opened, *operations)}
        return Violation(kind, text, list(involved.values()))


def _watches(operations: Sequence[OpPair]) -> list[Watch]:
    watches: list[Watch] = []
    current: dict[int | str, Watch] = {}
    for operation in operations:
        if operation.f not in ("watch", "poll") or operation.outcome != "ok":
            continue
        if operation.f == "watch":
            watches.append(Watch(operation))
            current[operation.process] = watches[-1]
        elif operation.process not in current:
            raise HistoryError(f"event {operation.end}: process {operation.process} polls without a watch")
        current[operation.process].responses += [(response, operation) for response in _responses(operation)]
        if _is_last_poll(operation):
            current[operation.process].last_polls.append(operation)
    return watches


def _is_last_poll(operation: OpPair) -> bool:
    asked = operation.invoke.value
    return operation.f == "poll" and isinstance(asked, dict) and "until" in asked


def _in_real_time(operations: Sequence[OpPair], log: Log, fresh_snapshots: bool) -> Iterator[Violation]:
    """Once a client has seen a revision, later changes get higher ones, and no fresh snapshot is older."""
    ends: list[int] = []
    highest: list[tuple[int, OpPair]] = []
    for operation in sorted(
        [each for each in operations if each.outcome == "ok"], key=lambda each: each.end or 0
    ):
        revisions = [event.revision for event in _events(operation)]
        if operation.f in ("change", "snapshot"):
            revisions = [operation.answer["revision"] or 0]
        if revisions and (not highest or max(revisions) > highest[-1][0]):
            ends.append(operation.end or 0)
            highest.append((max(revisions), operation))
    for operation in operations:
        if not (place := bisect_right(ends, operation.start)):
            continue
        seen, earlier = highest[place - 1]
        if (revision := log.revisions.get(operation.start, seen + 1)) <= seen:
            text = f"a change got the revision {revision} after a client had seen revision {seen}"
            yield Violation("older-revision", text, [earlier, operation])
        elif (
            fresh_snapshots
            and (operation.f, operation.outcome) == ("snapshot", "ok")
            and operation.answer["revision"] < seen
        ):
            stale = operation.answer["revision"]
            text = f"a snapshot is at revision {stale} after a client had seen revision {seen}"
            yield Violation("older-revision", text, [earlier, operation])


def _against_snapshot(snapshot: OpPair, log: Log) -> Iterator[Violation]:
    """Each key must have the value of its last event, unless a change of unknown revision explains it."""
    prefix = snapshot.invoke.value["prefix"]
    revision, values = snapshot.answer["revision"], snapshot.answer["values"]
    for key in sorted({*values, *[key for key in log.by_key if key.startswith(prefix)]}):
        events, value = log.by_key.get(key, []), values.get(key)
        last = events[place - 1] if (place := _place(events, revision)) else None
        if value == (last.value if last else None) and key.startswith(prefix):
            continue
        if value is None:
            candidates = log.may_have_deleted(key, snapshot)
        else:
            candidates = [change] if (change := log.write_of(key, value, snapshot)) else []
        oldest = last.revision if last else 0
        places = [log.revisions.get(change.start) for change in candidates]
        if key.startswith(prefix) and any(each is None or oldest < each <= revision for each in places):
            continue
        held = "no value" if value is None else f"the value {show(value)}"
        text = f"a snapshot of {_range(prefix)} at revision {revision} has {held} for {key}"
        if last is None:
            yield Violation("wrong-snapshot", text, [snapshot])
        else:
            yield Violation("wrong-snapshot", f"{text}, despite {last}", [log.witnesses[last], snapshot])


def _in_words(operation: OpPair) -> str:
    """What a change, a snapshot, a watch or a poll has done. The verdict's details have their values."""
    asked = operation.invoke.value
    match operation.f:
        case "change":
            did = _changed(operation)
        case "snapshot":
            did = f"took a snapshot of revision {operation.answer['revision']}"
        case "watch":
            did = f"began to watch {_range(asked['prefix'])}"
            if _responses(operation):
                did += f" and received {_received(operation)}"
        case _:
            did = f"received {_received(operation)}"
    return describe_as(operation, did)


def _changed(change: OpPair) -> str:
    if change.outcome == "fail":
        text = f"sent a change of {some_keys(list(change.invoke.value['values']))}, which failed"
        return f"{text} with {show(_error_of(change))}" if _error_of(change) else text
    clauses = [
        f"deleted {key}" if value is None else f"wrote {show(value)} to {key}"
        for key, value in change.invoke.value["values"].items()
    ]
    if len(clauses) > SHOWN:
        clauses[SHOWN:] = [f"changed {counted(len(clauses) - SHOWN, 'more key')}"]
    did = joined(clauses) or "made an empty change"
    revision = change.answer["revision"] if change.outcome == "ok" else None
    return did if revision is None else f"{did} in revision {revision}"


def _received(operation: OpPair) -> str:
    responses, things = _responses(operation), []
    if revisions := [event.revision for event in _events(operation)]:
        first, last = min(revisions), max(revisions)
        of = f"revision {first}" if first == last else f"revisions {first} to {last}"
        things.append(f"{counted(len(revisions), 'event')} of {of}")
    if progress := [response["progress"] for response in responses if "progress" in response]:
        reports = counted(len(progress), "report")
        things.append(f"{reports} of progress up to revision {max(progress)}")
    if compactions := [response["compacted"] for response in responses if "compacted" in response]:
        things.append(f"notice of a compaction of revision {compactions[0]}")
    return joined(things) or "nothing"


def _range(prefix: str) -> str:
    return prefix or "all keys"


def _place(events: Sequence[Event], revision: int) -> int:
    """The number of these sorted events up to the revision."""
    return bisect_right(events, revision, key=lambda event: event.revision)


def _demand_shapes(operation: OpPair) -> None:
    if operation.f in _REQUESTS:
        demand_request(operation, _REQUESTS[operation.f])
    if _is_last_poll(operation):
        demand_request(operation, _LAST_POLL)
    if operation.f in ANSWERS and operation.outcome == "ok":
        demand_answer(operation, ANSWERS[operation.f])


def _responses(operation: OpPair) -> Sequence[dict[str, Any]]:
    if operation.f not in ("watch", "poll") or operation.outcome != "ok":
        return ()
    responses: Sequence[dict[str, Any]] = operation.answer.get("responses", ())
    return responses


def _events_in(response: dict[str, Any]) -> list[Event]:
    return [Event(revision, key, value) for key, value, revision in response.get("events", ())]


def _reached(response: dict[str, Any]) -> int:
    return int(max([response.get("progress", 0), *[event.revision for event in _events_in(response)]]))


def _events(operation: OpPair) -> list[Event]:
    return [event for response in _responses(operation) for event in _events_in(response)]
