"""Checks append-only logs whose messages have offsets, and are polled in order. Maelstrom's `kafka`, and the
workload `stream`."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.operations import SHOWN, counted, counterexample, refuse_others
from stormcellar.checkers.remedies import DRAIN
from stormcellar.checkers.shapes import (
    AMOUNT,
    ANYTHING,
    LIST,
    NIL,
    NUMBER,
    WHOLE,
    Either,
    ListOf,
    MapOf,
    Misfit,
    Row,
    Shape,
    Simple,
    demand_answer,
    demand_request,
)
from stormcellar.checkers.unknown_writes import UnknownWrite, naming_both
from stormcellar.checkers.verdict import Status, Verdict

UNTOLD: Final = -1
"""The offset of a sent message if the system does not tell it."""
NAMES: Final = {
    "send": "an append to",
    "poll": "a poll of",
    "follow": "a subscription to",
    "project": "a read model of",
}


class Placed(NamedTuple):
    """A message and its offset, as `seen` by an operation. `time_ms`: the system's time of the append."""

    offset: int
    message: Value
    seen: OpPair
    time_ms: float | None = None


class Access(NamedTuple):
    """The messages that an operation sent to a log or got from it, in its order; after the offset `after`, if
    it named one."""

    key: str
    placed: list[Placed]
    operation: OpPair
    after: int | None


class Streams:
    """A `Checker` of the operations `send`, with the value [["send", key, message]], answered with
    [["send", key, [offset, message]]], and `poll`, answered with [["poll", {key: [[offset, message], ...]}]].
    Each message is sent once, and its offset may be None. Other operations, such as Jepsen's `assign`, are
    ignored.

    A poll may name the offset after which it reads: [["poll", key, offset]]. So may a `follow`, by a
    subscription that stays open, and a `project`, which returns what a read model has of the log. A `send`
    names the last offset that the log must have, and may be repeated. 0 is the beginning. Messages may have
    the time of their append as a third element.

    Invalid: two messages have one offset, a message has two offsets, a poll returned offsets in a wrong order
    or skipped an offset that has a message, or no poll returned an acknowledged message though one returned a
    later one. If offsets are named, also: a final poll lacks a message that was seen before it, no client can
    have sent a message, a send ignored its condition, or times go back. Unknown: no client polled the last
    acknowledged messages of a log. Vacuous: nothing was sent and polled.

    `details`: `sent` (acknowledged), `polled` (distinct messages), `unseen` (acknowledged messages after the
    last polled one), and if invalid `anomalies` (their number by name), `explanation` and `operations`. If
    offsets are named, `lag_s`: for how long a message had been acknowledged that a poll did not return yet.
    """

    name = "streams"

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        judged = [operation for operation in operations if operation.f in NAMES]
        if not judged:
            refuse_others(operations, (), "a log", tuple(NAMES))
        logs = _Logs(judged)
        sent = sum(map(len, logs.sent.values())) + len(logs.unplaced)
        polled = sum(map(len, logs.polled.values()))
        found = list(logs.anomalies())
        details: dict[str, Any] = {"sent": sent, "polled": polled, "unseen": logs.unseen()}
        if logs.names_offsets:
            details["lag_s"] = logs.lag_s()
        if found:
            names = [violation.name for violation in found]
            details["anomalies"] = {name: names.count(name) for name in dict.fromkeys(names)}
            details["explanation"] = [violation.text for violation in found[:SHOWN]]
            details["operations"] = counterexample(found[0].operations)
            text = f"{counted(len(found), 'violation')}; the first ({found[0].name}): {found[0].text}"
            verdict = Verdict(self.name, Status.INVALID, text, details)
            unknown = logs.unknown_send(found[0])
            return verdict if unknown is None else naming_both(verdict, unknown, history)
        if not sent or not polled:
            return Verdict(self.name, Status.VACUOUS, "no message was both sent and polled", details)
        if details["unseen"]:
            text = f"no client polled the last {details['unseen']:,} acknowledged messages"
            return Verdict(self.name, Status.UNKNOWN, f"{text}; {DRAIN}", details)
        text = f"all {sent:,} acknowledged messages were polled, each at a single offset"
        text += f"; polls were up to {details['lag_s']:.2f} s behind" if details.get("lag_s") else ""
        return Verdict(self.name, Status.VALID, text, details)


class Violation(NamedTuple):
    """`text` is a sentence, and `operations` show the violation. `missed`: the key and the message that the
    first of them has seen, and that the last one contradicts."""

    name: str
    text: str
    operations: list[OpPair]
    missed: tuple[str, Value] | None = None


class _Logs:
    """`sent` and `polled`: by key, and then by offset, the first operation that saw a message there.
    `unplaced`: sent messages whose offset neither their `send` nor a poll told, with their keys."""

    def __init__(self, operations: list[OpPair]) -> None:
        self.sent: dict[str, dict[int, Placed]] = defaultdict(dict)
        self.polled: dict[str, dict[int, Placed]] = defaultdict(dict)
        self.unplaced: list[tuple[str, Placed]] = []
        self._operations = operations
        self._conflicts: list[Violation] = []
        for operation in operations:
            if operation.outcome != "fail":
                demand_request(operation, _SENDS if operation.f == "send" else _POLLS)
        ended = [operation for operation in operations if operation.outcome == "ok"]
        self._accesses = [access for operation in ended for access in _accesses(operation)]
        self.names_offsets = any(access.after is not None for access in self._accesses)
        self._final: dict[str, list[Access]] = defaultdict(list)
        """By key, the polls of the whole log at the end."""
        offsets: dict[tuple[str, Value], Placed] = {}
        for access in self._accesses:
            if access.after == 0 and access.operation.invoke.final is True:
                self._final[access.key].append(access)
            for entry in access.placed:
                self._place(access.key, entry, offsets)
        for key, entry in self.unplaced[:]:
            if found := offsets.get((key, entry.message)):
                self.unplaced.remove((key, entry))
                self.sent[key].setdefault(found.offset, entry._replace(offset=found.offset))

    def _place(self, key: str, entry: Placed, offsets: dict[tuple[str, Value], Placed]) -> None:
        if entry.offset == UNTOLD:
            self.unplaced.append((key, entry))
            return
        there = self.sent[key].get(entry.offset) or self.polled[key].get(entry.offset) or entry
        before = offsets.setdefault((key, entry.message), entry)
        if there.message != entry.message:
            self._conflict("reused offset", key, there, entry)
        elif before.offset != entry.offset:
            self._conflict("duplicate", key, before, entry)
        (self.sent if entry.seen.f == "send" else self.polled)[key].setdefault(entry.offset, entry)

    def anomalies(self) -> Iterator[Violation]:
        yield from self._conflicts
        keys = {access.key for access in self._accesses}
        known = {key: sorted({*self.sent[key], *self.polled[key]}) for key in keys}
        if self.names_offsets:
            yield from self._unexpected()
            yield from self._missing_at_the_end(known)
        for access in self._accesses:
            yield from self._out_of_order(access, known[access.key])
        for key, sent in self.sent.items():
            last = max(self.polled[key], default=-1)
            for offset, placed_at in sorted(sent.items()):
                if offset < last and offset not in self.polled[key]:
                    text = f"no poll returned {show(placed_at.message)} of {key}, which has offset {offset}"
                    yield Violation("lost message", text, [placed_at.seen, self.polled[key][last].seen])

    def _out_of_order(self, access: Access, known: list[int]) -> Iterator[Violation]:
        key, placed, operation, after = access
        begin = [] if after is None else [Placed(after, None, operation)]
        for at, (one, other) in enumerate(pairwise([*begin, *placed])):
            text = f"{NAMES[operation.f]} {key} went from offset {one.offset} to {other.offset}"
            if other.offset <= one.offset:
                before = [entry.offset for entry in placed[:at]]
                is_repeated = after is not None and (other.offset <= after or other.offset in before)
                yield Violation("repeated message" if is_repeated else "wrong order", text, [operation])
                continue
            missed = known[bisect_right(known, one.offset)]
            if missed < other.offset:
                first = self._first(key, missed)
                name = "ignored condition" if operation.f == "send" else "skipped offset"
                text += f", past {missed}, which has {show(first.message)}"
                yield Violation(name, text, [first.seen, operation], (key, first.message))
            if one.time_ms is not None and other.time_ms is not None and other.time_ms < one.time_ms:
                text = f"offset {other.offset} of {key} has a time {one.time_ms - other.time_ms:,} ms before "
                text += f"offset {one.offset}, so reads as of a time between the two miss it"
                yield Violation("time that went back", text, [operation])

    def _unexpected(self) -> Iterator[Violation]:
        """Messages that no client sent, or only with a failure."""
        sends = [each for each in self._operations if each.f == "send" and each.outcome != "fail"]
        for operation in sends:
            demand_request(operation, LIST)
        possible = {message for operation in sends for message in _asked_to_send(operation)}
        for key, polled in self.polled.items():
            for offset, placed in polled.items():
                if (key, placed.message) not in possible:
                    text = (
                        f"{key} has {show(placed.message)} at offset {offset}, which no client can have sent"
                    )
                    yield Violation("unexpected message", text, [placed.seen])

    def _missing_at_the_end(self, known: dict[str, list[int]]) -> Iterator[Violation]:
        """Messages that a final poll lacks, each once."""
        for key, finals in self._final.items():
            missing: dict[int, Access] = {}
            for access in finals:
                for offset in set(known[key]) - {entry.offset for entry in access.placed}:
                    if _is_before(self._first(key, offset), access):
                        missing.setdefault(offset, access)
            for offset, access in sorted(missing.items()):
                first = self._first(key, offset)
                text = f"at the end, {NAMES[access.operation.f]} {key} lacks offset {offset}"
                text += f", which had {show(first.message)}"
                yield Violation("lost message", text, [first.seen, access.operation], (key, first.message))
        for key, placed in self.unplaced:
            if final := self._read_after(key, placed):
                text = f"at the end, {NAMES[final.operation.f]} {key} lacks {show(placed.message)}"
                yield Violation("lost message", text, [placed.seen, final.operation])

    def unknown_send(self, violation: Violation) -> UnknownWrite | None:
        """The send of the message that was polled and then missed, if no send of it was acknowledged."""
        seen, later = violation.operations[0], violation.operations[-1]
        if violation.missed is None or (seen.end or 0) > later.start:
            return None
        sends = [
            operation
            for operation in self._operations
            if operation.f == "send" and operation.outcome != "fail"
            if violation.missed in _asked_to_send(operation)
        ]
        if not sends or any(send.outcome == "ok" for send in sends):
            return None
        return UnknownWrite(sends[0], violation.missed[1], seen, later, is_certain=len(sends) == 1)

    def _first(self, key: str, offset: int) -> Placed:
        return self.sent[key].get(offset) or self.polled[key][offset]

    def _read_after(self, key: str, placed: Placed) -> Access | None:
        return next((final for final in self._final[key] if _is_before(placed, final)), None)

    def unseen(self) -> int:
        """If offsets are named, the messages after which no final poll began."""
        if self.names_offsets:
            sent = [(key, placed) for key, sent in self.sent.items() for placed in sent.values()]
            return sum(self._read_after(key, placed) is None for key, placed in [*sent, *self.unplaced])
        return len(self.unplaced) + sum(
            offset > max(self.polled[key], default=-1) for key, sent in self.sent.items() for offset in sent
        )

    def lag_s(self) -> float:
        """Of all polls from a named offset."""
        lag_ns = 0
        for key, placed, operation, after in self._accesses:
            if operation.f != "send" and after is not None:
                reached = placed[-1].offset if placed else after
                sent = [entry.seen.completion for offset, entry in self.sent[key].items() if offset > reached]
                lag_ns = max([lag_ns, *[operation.invoke.time - done.time for done in sent if done]])
        return lag_ns / 1e9

    def _conflict(self, name: str, key: str, one: Placed, other: Placed) -> None:
        if one.message == other.message:
            text = f"{key} has {show(one.message)} twice, at offsets {one.offset} and {other.offset}"
        else:
            text = f"{key} had {show(one.message)} at offset {one.offset}, and then {show(other.message)}"
        missed = None if one.message == other.message else (key, one.message)
        self._conflicts.append(Violation(name, text, [one.seen, other.seen], missed))


def _asked_to_send(send: OpPair) -> list[tuple[str, Value]]:
    return [(str(key), frozen(message)) for _, key, message, *_ in send.invoke.value or ()]


def _is_before(placed: Placed, access: Access) -> bool:
    """Whether the message had been seen when the operation began."""
    return (placed.seen.end or 0) < access.operation.start


def _accesses(operation: OpPair) -> Iterator[Access]:
    """The messages of an operation by key."""
    is_send = operation.f == "send"
    demand_answer(operation, _SENT if is_send else _POLLED)
    asked = operation.invoke.value[0] if operation.invoke.value else []
    after = asked[-1] if len(asked) == (4 if is_send else 3) else None
    for access in operation.answer:
        pairs = {str(access[1]): [access[2]]} if is_send else access[1]
        for key, messages in pairs.items():
            placed = [
                Placed(
                    UNTOLD if offset is None else offset,
                    frozen(message),
                    operation,
                    _time_ms(time[0]) if time else None,
                )
                for offset, message, *time in messages
            ]
            yield Access(str(key), placed, operation, after)


def _time_ms(time: Any) -> float | None:
    """The time of an append, which may be a number, its digits or an ISO date. None for anything else."""
    if not isinstance(time, str):
        return time if AMOUNT.accepts(time) else None
    try:
        if time.replace(".", "", 1).isdecimal():
            return _time_ms(float(time) if "." in time else int(time))
        date = datetime.fromisoformat(time)
    except ValueError:
        return None
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000


class _Messages(Shape):
    """The messages that a poll returned. They are most of a history, so the usual ones take a shortcut."""

    def misfit(self, value: Any) -> Misfit | None:
        if type(value) is not list:
            return _MESSAGES.misfit(value)
        return _MESSAGES.misfit([message for message in value if not _is_usual(message)])


def _is_usual(message: Any) -> bool:
    if type(message) is not list or not message or type(message[0]) is not int:
        return False
    return len(message) == 2 or (len(message) == 3 and type(message[2]) is int and 0 <= message[2] < 2**63)


_TIME: Final = Simple(
    "milliseconds, an ISO date or nil", lambda time: time is None or _time_ms(time) is not None
)
_AFTER: Final = Either(NUMBER, NIL)
_SENDS: Final = Either(
    ListOf("request", Row({"verb": ANYTHING, "key": ANYTHING, "message": ANYTHING, "offset": _AFTER}, 1)), NIL
)
_POLLS: Final = Either(ListOf("request", Row({"verb": ANYTHING, "key": ANYTHING, "offset": _AFTER}, 2)), NIL)
_APPENDED: Final = Row({"offset": Either(WHOLE, NIL), "message": ANYTHING, "time": _TIME}, 1)
_SENT: Final = ListOf(
    "answer", Row({"verb": ANYTHING, "key": ANYTHING, "appended message": _APPENDED, "condition": _AFTER}, 1)
)
_MESSAGES: Final = ListOf("message", Row({"offset": WHOLE, "message": ANYTHING, "time": _TIME}, 1))
_POLLED: Final = ListOf("answer", Row({"verb": ANYTHING, "messages by key": MapOf("log", _Messages())}))
