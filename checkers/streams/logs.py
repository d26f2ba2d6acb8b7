"""What the operations of a history show about each log."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value, show
from stormcellar.checkers.streams.accesses import NAMES, UNTOLD, Access, Placed, accesses_of


class Violation(NamedTuple):
    """`text` is a sentence, and `operations` show the violation. `missed`: the key and the message that the
    first of them has seen, and that the last one contradicts. If there is a `doubt`, it says why the history
    does not prove the violation."""

    name: str
    text: str
    operations: list[OpPair]
    missed: tuple[str, Value] | None = None
    doubt: str = ""


def named(key: str) -> str:
    """A log in a sentence: `orders`, but `log 5`."""
    return f"log {key}" if key.isdecimal() else key


def is_seen_before(placed: Placed, operation: OpPair) -> bool:
    """Whether the message had been seen when the operation began."""
    return (placed.seen.end or 0) < operation.start


class Log:
    """The messages of one key.

    `sends` has all sends of each message, whatever their outcome. `polled` has the first poll of each
    message, whatever became of the poll's transaction. `committed` has the messages that were acknowledged,
    or whose transaction must have committed; each has its offset if a send or a poll reported that. `at` has
    the first message that was seen at each offset, and `offsets` has the first offset at which each message
    was seen. `dirty` are the messages that a poll returned although no consumer should get them."""

    def __init__(self) -> None:
        self.sends: dict[Value, list[Placed]] = {}
        self.polled: dict[Value, Placed] = {}
        self.committed: dict[Value, Placed] = {}
        self.at: dict[int, Placed] = {}
        self.offsets: dict[Value, Placed] = {}
        self.dirty: set[Value] = set()

    @cached_property
    def known(self) -> list[int]:
        """The offsets that consumers must get, in order. Others may be unused, as after a transaction."""
        return sorted(offset for offset, placed in self.at.items() if placed.message not in self.dirty)

    def next_after(self, offset: float) -> int | None:
        place = bisect_right(self.known, offset)
        return self.known[place] if place < len(self.known) else None

    def between(self, after: float, before: float) -> list[int]:
        return self.known[bisect_right(self.known, after) : bisect_left(self.known, before)]

    def offset_of(self, sent: Placed) -> int:
        """The offset that the send reported, or else a poll; `UNTOLD` if neither did."""
        return sent.offset if sent.offset != UNTOLD else self.offsets.get(sent.message, sent).offset

    def witness(self, offset: int) -> Placed:
        """The acknowledged send that got this offset, or else the first poll that returned it."""
        first = self.at[offset]
        sent = self.committed.get(first.message, first)
        if sent.offset == offset and sent.seen.outcome == "ok":
            return sent
        polled = self.polled.get(first.message, first)
        return polled if polled.offset == offset else first

    def writer(self, message: Value) -> OpPair | None:
        """The only operation that can have appended the message. None if there are none or several."""
        possible = [sent.seen for sent in self.sends.get(message, ()) if sent.seen.outcome != "fail"]
        return possible[0] if len(possible) == 1 else None


class Logs:
    """All logs of a history. `operations` has the accesses of each operation that has any, by invocation.
    `conflicts` are the contradictions between offsets.

    The offsets of a send count if it has committed. A poll counts even if its transaction has failed or has
    an unknown outcome, because a consumer must never be given wrong messages.

    `has_all_sends` is false if messages may have been sent that the history lacks."""

    def __init__(self, operations: Sequence[OpPair], has_all_sends: bool = True) -> None:
        self.by_key: dict[str, Log] = defaultdict(Log)
        self.operations: dict[int, list[Access]] = {}
        self.conflicts: list[Violation] = []
        for operation in operations:
            if operation.f in NAMES and (accesses := list(accesses_of(operation))):
                self.operations[operation.start] = accesses
        for accesses in self.operations.values():
            self._note(accesses)
        self.has_all_sends = has_all_sends and any(log.sends for log in self.by_key.values())
        for log in self.by_key.values():
            self._note_dirty(log)
        for accesses in self.operations.values():
            has_committed = self.has_committed(accesses)
            for access in accesses:
                if has_committed or not access.is_send:
                    self._place(access)
        for log in self.by_key.values():
            for message, sent in log.committed.items():
                if sent.offset == UNTOLD:
                    log.committed[message] = sent._replace(offset=log.offset_of(sent))

    def accesses(self) -> Iterator[Access]:
        for accesses in self.operations.values():
            yield from accesses

    @cached_property
    def names_offsets(self) -> bool:
        """Whether requests name the offsets after which they read or append."""
        return any(each.after is not None and each.operation.outcome == "ok" for each in self.accesses())

    @cached_property
    def has_transactions(self) -> bool:
        """Whether any message was sent in a transaction."""
        return any(
            access.is_send and (len(accesses) > 1 or access.operation.f == "txn")
            for accesses in self.operations.values()
            for access in accesses
        )

    def has_committed(self, accesses: Sequence[Access]) -> bool:
        """Whether the operation has succeeded, or has an unknown outcome and one of its messages was polled.
        A message that was sent again does not show which of its sends took effect."""
        operation = accesses[0].operation
        if operation.outcome != "info":
            return operation.outcome == "ok"
        return self._polled_part(operation) is not None

    def proof_of(self, key: str, message: Value) -> Placed | None:
        """The earliest sign that a message has been committed: its acknowledgement, a poll of it, or a poll
        of another message of its transaction. None if there is no such sign."""
        log = self.by_key[key]
        sent, signs = log.committed.get(message), [log.polled.get(message)]
        if sent is not None:
            signs.append(sent if sent.seen.outcome == "ok" else self._polled_part(sent.seen))
        return min(filter(None, signs), key=_end, default=None)

    def _polled_part(self, transaction: OpPair) -> Placed | None:
        """The earliest poll of a message that only this transaction can have sent."""
        polls = []
        for access in self.operations[transaction.start]:
            if access.is_send:
                log, message = self.by_key[access.key], access.placed[0].message
                if message in log.polled and log.writer(message) is transaction:
                    polls.append(log.polled[message])
        return min(polls, key=_end, default=None)

    def _note(self, accesses: Sequence[Access]) -> None:
        """A transaction that polls its own message does not show that it has committed."""
        own = set()
        if accesses[0].operation.outcome != "ok":
            own = {(access.key, access.placed[0].message) for access in accesses if access.is_send}
        for access in accesses:
            log = self.by_key[access.key]
            if access.is_send:
                log.sends.setdefault(access.placed[0].message, []).append(access.placed[0])
                continue
            for entry in access.placed:
                if own and (access.key, entry.message) in own:
                    log.dirty.add(entry.message)
                else:
                    log.polled.setdefault(entry.message, entry)

    def _note_dirty(self, log: Log) -> None:
        """Keeps the messages that only their own transaction has polled, and adds those that nobody can have
        committed."""
        log.dirty -= log.polled.keys()
        if self.has_all_sends:
            log.dirty |= log.polled.keys() - log.sends.keys()
        for message, sends in log.sends.items():
            has_failed = sends[0].seen.outcome == "fail" and all(
                sent.seen.outcome == "fail" for sent in sends
            )
            if has_failed and message in log.polled:
                log.dirty.add(message)

    def _place(self, access: Access) -> None:
        key, log = access.key, self.by_key[access.key]
        for entry in access.placed:
            if access.is_send:
                log.committed.setdefault(entry.message, entry)
                if entry.offset == UNTOLD:
                    continue
            there = log.at.setdefault(entry.offset, entry)
            before = log.offsets.setdefault(entry.message, entry)
            if there.message != entry.message:
                text = f"{named(key)} had {show(there.message)} at offset {there.offset}"
                text += f", and then process {entry.seen.process} got {show(entry.message)} there"
                missed = key, there.message
                self.conflicts.append(Violation("reused offset", text, [there.seen, entry.seen], missed))
            if before.offset != entry.offset:
                text = f"{named(key)} has {show(entry.message)} twice"
                text += f", at offsets {before.offset} and {entry.offset}"
                text += f", as process {entry.seen.process} found"
                self.conflicts.append(Violation("duplicate", text, [before.seen, entry.seen]))


def _end(placed: Placed) -> int:
    return placed.seen.end or 0
