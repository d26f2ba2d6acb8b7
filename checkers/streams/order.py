"""Follows each consumer and each producer through the logs, and finds their skips and their steps back.

A poll that names no log, `[:poll]`, must continue where the last one of its process ended. A failed
transaction rewinds that position. An `assign` with `:seek-to-beginning? true` moves it to the beginning, and
one that takes the log away ends it. After a `subscribe`, the consumer may be rebalanced at any time, so only
the polls within one operation are compared, except for the logs in its `:rebalance-log`. A poll may instead
name the offset after which it reads, as in the workload `stream`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value, show
from stormcellar.checkers.streams.accesses import (
    ASSIGN,
    NAMES,
    SUBSCRIBE,
    UNTOLD,
    Access,
    Placed,
    has_unrecorded_poll,
    named_logs,
    rebalanced_logs,
)
from stormcellar.checkers.streams.logs import Log, Logs, Violation, named

SKIPPED: Final = "skipped offset"
BEGINNING: Final = -1
"""The position of a consumer that has gone back to the beginning of a log."""
_USE_EDN: Final = "to get a verdict, check the run's history.edn"
NO_REBALANCES: Final = f"this format does not record rebalances, and one would explain that; {_USE_EDN}"
NO_SEEKS: Final = f"this format does not record whether a consumer went back to the beginning; {_USE_EDN}"
MAY_LAG: Final = (
    "the consumer went back to the beginning before the sends and faults had ended, so it may only lag; to "
    "get a verdict, poll all logs from the beginning after that"
)


class Gap(NamedTuple):
    """The `operation` of a consumer went from the offset `after` to the offset `before`, although there are
    messages between them. If it found the end of the log instead, `before` is infinite. `text` describes the
    step, and `previous` is the earlier operation that had led to `after`, if any. `seek` is the `assign` from
    which on the consumer has read the log from its beginning.

    `doubt` says why the step may be correct, and `seek_doubt` why the `seek` shows nothing."""

    key: str
    after: int
    before: float
    operation: OpPair
    text: str = ""
    previous: OpPair | None = None
    seek: OpPair | None = None
    doubt: str = ""
    seek_doubt: str = ""


@dataclass
class _Client:
    """The consumer and the producer of one process.

    `positions` has the last message that it has polled from each log. After a transaction with an unknown
    outcome there are several, because it may have been rolled back. A consumer that `is_subscribed` has no
    positions, because the system may move its logs to others and back at any time. `seeks` has the `assign`
    that has rewound each log. `last_sent` has its last acknowledged message in each log."""

    is_subscribed: bool
    assigned: set[str] = field(default_factory=set)
    assignment: OpPair | None = None
    positions: dict[str, list[Placed]] = field(default_factory=dict)
    seeks: dict[str, OpPair] = field(default_factory=dict)
    last_sent: dict[str, Placed] = field(default_factory=dict)
    last_poll: OpPair | None = None

    def reassign(self, operation: OpPair, may_seek: bool) -> None:
        """It keeps its place in the logs that it still has. If it `may_seek` without saying so, the others
        are followed from their beginning."""
        keys = named_logs(operation)
        self.is_subscribed = operation.f == SUBSCRIBE
        self.assigned, self.assignment = keys, operation
        self.last_poll = None
        self.last_sent = {key: sent for key, sent in self.last_sent.items() if key in keys}
        seeks = any(
            event.seeks_to_beginning for event in filter(None, (operation.invoke, operation.completion))
        )
        kept = set() if self.is_subscribed or seeks else keys
        self.positions = {key: places for key, places in self.positions.items() if key in kept}
        self.seeks = {key: seek for key, seek in self.seeks.items() if key in self.positions}
        if (seeks or may_seek) and not self.is_subscribed and operation.outcome == "ok":
            for key in sorted(keys - self.positions.keys()):
                self.positions[key] = [Placed(BEGINNING, None, operation)]
                self.seeks[key] = operation


class Clients:
    """The clients of a history. All sends and faults have ended at the position `quiet_from`. Unless it
    `records_moves`, the history's format lacks the rebalances and the seeks of consumers.

    A consumer whose own assignment was not recorded counts as subscribed if any other one subscribes, or if
    the history `is_excerpt`. `gaps` has the messages that consumers have missed, and `violations` has their
    other wrong steps."""

    def __init__(
        self,
        operations: Sequence[OpPair],
        logs: Logs,
        quiet_from: int = -1,
        records_moves: bool = True,
        is_excerpt: bool = False,
    ) -> None:
        self._logs = logs
        self._records_moves = records_moves
        may_subscribe = is_excerpt or any(operation.f == SUBSCRIBE for operation in operations)
        self._clients: dict[int | str, _Client] = defaultdict(lambda: _Client(may_subscribe))
        self.violations: list[Violation] = []
        self.gaps: list[Gap] = []
        for operation in operations:
            client = self._clients[operation.process]
            if operation.f in (ASSIGN, SUBSCRIBE):
                if operation.outcome != "fail":
                    client.reassign(operation, not records_moves and operation.start > quiet_from)
                continue
            accesses = logs.operations.get(operation.start, [])
            self._follow_producer(client, accesses)
            if operation.f != "send" or not all(access.is_send for access in accesses):
                self._follow_consumer(client, operation, accesses)
        for client, poll in self._at_the_end(quiet_from):
            self._note_end(client, poll, quiet_from)

    def drained(self, quiet_from: int) -> dict[str, OpPair]:
        """For each log, the last poll that has found its end."""
        ends = sorted(self._at_the_end(quiet_from), key=lambda end: end[1].start)
        return {key: poll for client, poll in ends for key in sorted({*client.assigned, *client.positions})}

    def skips(self, lost: Container[tuple[str, Value]]) -> Iterator[Violation]:
        """A violation for each gap with a message that is still there. It is no fault of a consumer that it
        did not get the `lost` ones. A gap right after a seek that is only assumed shows nothing."""
        for gap in self.gaps:
            if gap.before == inf or gap.doubt == NO_SEEKS:
                continue
            log = self._logs.by_key[gap.key]
            for witness in map(log.witness, log.between(gap.after, gap.before)):
                if (gap.key, witness.message) not in lost:
                    text = f"{gap.text}, past {witness.offset}, which has {show(witness.message)}"
                    shown = [*filter(None, [witness.seen, gap.previous, gap.operation])]
                    yield Violation(SKIPPED, text, shown, (gap.key, witness.message), gap.doubt)
                    break

    def _at_the_end(self, quiet_from: int) -> Iterator[tuple[_Client, OpPair]]:
        """The consumers that have their logs to themselves, and whose last poll began after `quiet_from` and
        returned nothing. A poll with messages of one log may have had no room for those of another."""
        for client in self._clients.values():
            poll = client.last_poll
            if poll is None or poll.start < quiet_from or client.is_subscribed:
                continue
            if not any(access.placed for access in self._logs.operations.get(poll.start, [])):
                yield client, poll

    def _note_end(self, client: _Client, poll: OpPair, quiet_from: int) -> None:
        for key, places in client.positions.items():
            reached = max(place.offset for place in places)
            if key in self._logs.by_key and self._logs.by_key[key].next_after(reached) is not None:
                gap = self._gap(client, key, reached, inf, poll)
                is_early = gap.seek is not None and gap.seek.start < quiet_from
                self.gaps.append(gap._replace(seek_doubt=MAY_LAG) if is_early else gap)

    def _gap(self, client: _Client, key: str, after: int, before: float, operation: OpPair) -> Gap:
        seek = client.seeks.get(key)
        if seek is None or self._records_moves:
            return Gap(key, after, before, operation, seek=seek)
        doubt = NO_SEEKS if after == BEGINNING else ""
        return Gap(key, after, before, operation, seek=seek, doubt=doubt, seek_doubt=NO_SEEKS)

    def _follow_producer(self, client: _Client, accesses: Sequence[Access]) -> None:
        """Its messages must get rising offsets. Those of other producers may come between them, even within a
        transaction. A message that is sent again may keep the offset of its first send."""
        own: dict[str, Placed] = {}
        for access in accesses:
            if not access.is_send:
                continue
            key, log, operation = access.key, self._logs.by_key[access.key], access.operation
            sent = access.placed[0]
            committed = log.committed.get(sent.message)
            if committed is None or operation.outcome == "fail" or log.offset_of(sent) == UNTOLD:
                continue
            sent = sent if sent.offset != UNTOLD else sent._replace(offset=log.offset_of(sent))
            if access.after is not None:
                if operation.outcome == "ok":
                    self._follow_steps(client, access._replace(placed=[sent]), log)
                continue
            if log.writer(sent.message) is not operation:
                continue
            before = own.get(key) or client.last_sent.get(key)
            if before is not None and sent.offset < before.offset:
                text = f"process {operation.process} sent {show(before.message)} to {named(key)} and then "
                text += f"{show(sent.message)}, but they got the offsets {before.offset} and {sent.offset}"
                self.violations.append(Violation("reordered send", text, [before.seen, operation]))
            own[key] = sent
        if own and accesses[0].operation.outcome == "ok":
            client.last_sent |= own

    def _follow_consumer(self, client: _Client, operation: OpPair, accesses: Sequence[Access]) -> None:
        """Each poll must continue where the one before it ended. A failed transaction rewinds."""
        rebalanced = rebalanced_logs(operation)
        for key in rebalanced:
            client.positions.pop(key, None)
        reached: dict[str, Placed] = {}
        for access in accesses:
            if access.is_send or access.key in rebalanced:
                continue
            key, log = access.key, self._logs.by_key[access.key]
            placed = self._follow_steps(client, access, log)
            if access.continues and placed:
                places = [reached[key]] if key in reached else client.positions.get(key, [])
                self._follow_resumption(client, key, places, placed[0])
                reached[key] = placed[-1]
        if client.is_subscribed:
            return
        if operation.outcome == "ok":
            client.positions.update({key: [place] for key, place in reached.items()})
            if _polls_its_logs(operation):
                client.last_poll = operation
        elif has_unrecorded_poll(operation):
            client.positions, client.seeks = {}, {}
        elif operation.outcome == "info":
            for key in reached.keys() & client.positions.keys():
                client.positions[key] = [*client.positions[key], reached[key]]

    def _follow_resumption(self, client: _Client, key: str, places: Sequence[Placed], first: Placed) -> None:
        """A poll's `first` message must come right after one of the `places` at which its consumer may be."""
        log, operation = self._logs.by_key[key], first.seen
        if not places or any(_is_next(log, place.offset, first.offset) for place in places):
            return
        last = max((place for place in places if place.offset < first.offset), key=_offset, default=places[0])
        text = f"process {operation.process} polled {named(key)} up to offset {last.offset}"
        if last.offset == BEGINNING:
            text = f"process {operation.process} went back to the beginning of {named(key)}"
        text += f", and its next poll began at {first.offset}"
        doubt = self._unrecorded_move(client, last, first, log)
        if first.offset <= last.offset:
            self.violations.append(Violation("repeated message", text, [last.seen, operation], doubt=doubt))
        else:
            gap = self._gap(client, key, last.offset, first.offset, operation)
            self.gaps.append(gap._replace(text=text, previous=last.seen, doubt=doubt or gap.doubt))

    def _unrecorded_move(self, client: _Client, last: Placed, first: Placed, log: Log) -> str:
        """The doubt about a jump between two polls, if the format would not show what explains it."""
        if self._records_moves:
            return ""
        if client.is_subscribed:
            return NO_REBALANCES
        is_reassigned = client.assignment is not None and last.seen.start < client.assignment.start
        return NO_SEEKS if is_reassigned and _is_next(log, BEGINNING, first.offset) else ""

    def _follow_steps(self, client: _Client, access: Access, log: Log) -> list[Placed]:
        """Judges the steps from the offset that a request has named through the messages of its answer.
        Returns these by offset, because a message that only comes too late has not been skipped."""
        operation, placed = access.operation, access.placed
        begin = [] if access.after is None else [Placed(access.after, None, operation)]
        if len(begin) + len(placed) < 2:
            return placed
        if wrong := list(_steps_back(access, begin)):
            self.violations += wrong
            placed = sorted(placed, key=_offset)
        for one, other in pairwise([*begin, *placed]):
            missed = log.next_after(one.offset)
            if missed is None or missed >= other.offset:
                continue
            text = _step_in_words(access, one, other)
            if access.is_send:
                witness = log.witness(missed)
                text += f", past {missed}, which has {show(witness.message)}"
                shown, message = [witness.seen, operation], (access.key, witness.message)
                self.violations.append(Violation("ignored condition", text, shown, message))
            else:
                gap = self._gap(client, access.key, one.offset, other.offset, operation)
                self.gaps.append(gap._replace(text=text))
        return placed


def _steps_back(access: Access, begin: Sequence[Placed]) -> Iterator[Violation]:
    """The offsets and the times that do not rise within one answer."""
    operation, after = access.operation, access.after
    passed = set()
    for one, other in pairwise([*begin, *access.placed]):
        passed.add(one.offset)
        if other.offset <= one.offset:
            is_repeated = after is not None and (other.offset <= after or other.offset in passed)
            name = "repeated message" if is_repeated else "wrong order"
            yield Violation(name, _step_in_words(access, one, other), [operation])
        elif one.time_ms is not None and other.time_ms is not None and other.time_ms < one.time_ms:
            text = f"process {operation.process} found that offset {other.offset} of {named(access.key)} has "
            text += f"a time {one.time_ms - other.time_ms:,} ms before offset {one.offset}, so reads as of a "
            text += "time between the two miss it"
            yield Violation("time that went back", text, [operation])


def _step_in_words(access: Access, one: Placed, other: Placed) -> str:
    operation = access.operation
    text = f"{NAMES[operation.f]} {named(access.key)} by process {operation.process}"
    return f"{text} went from offset {one.offset} to {other.offset}"


def _polls_its_logs(operation: OpPair) -> bool:
    """Whether it is a poll that does not name a log."""
    return operation.f == "poll" and all(len(request) == 1 for request in operation.invoke.value or ())


def _is_next(log: Log, one: int, other: int) -> bool:
    """Whether a step between two offsets goes forward, and passes no message that a consumer must get."""
    following = log.next_after(one)
    return one < other and (following is None or other <= following)


def _offset(placed: Placed) -> int:
    return placed.offset
