"""Decides whether a history proves that a message is missing.

Two things that a history does not show can explain a message that no poll has returned. A consumer may have
got it in an operation whose results were never recorded, and moved its group past it. Or a transaction may
still be open, because Kafka lets no consumer read beyond the first message of an open transaction.

A consumer has *found the end* if its logs are assigned, and its last poll began after all sends and faults
and returned nothing from any log. If polls name offsets, each log needs a poll from the beginning that is
marked as `final`.

A poll counts whatever became of its transaction. A transaction with an unknown outcome has committed if one
of its messages was polled, so its other messages must be there, too.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, cached_property
from math import inf
from typing import Final

from stormcellar.checkers.history import NEMESIS, Op, OpPair
from stormcellar.checkers.operations import last_end
from stormcellar.checkers.streams.accesses import (
    ASSIGN,
    SUBSCRIBE,
    UNTOLD,
    Placed,
    has_unrecorded_poll,
    named_logs,
)
from stormcellar.checkers.streams.logs import Logs, Violation, is_seen_before
from stormcellar.checkers.streams.order import Gap

FROM_THE_BEGINNING: Final = "to get a verdict, poll all logs from the beginning at the end"


class Doubts:
    """A transaction must be over once `open_limit_s` have passed without sends and faults. `held_back` are
    the logs in which an open transaction has excused a message so far."""

    def __init__(
        self,
        history: Sequence[Op],
        operations: Sequence[OpPair],
        logs: Logs,
        gaps: Sequence[Gap],
        open_limit_s: float,
        is_excerpt: bool,
    ) -> None:
        self._history = history
        self._operations = operations
        self._logs = logs
        self._gaps = gaps
        self._open_limit_s = open_limit_s
        self._is_excerpt = is_excerpt
        self._open_sends = cache(self._find_open_sends)
        self._quiet_s = cache(self._find_quiet_s)
        self.held_back: set[str] = set()

    def weighed(self, loss: Violation) -> Violation:
        """The violation about a missing message, with the doubt that there is about it."""
        assert loss.missed is not None
        (key, message), poll = loss.missed, loss.operations[-1]
        log = self._logs.by_key[key]
        sent = log.committed.get(message)
        if sent is None or (message in log.polled and is_seen_before(log.polled[message], poll)):
            return loss
        if doubt := self._unrecorded_poll(key, sent, poll):
            return loss._replace(doubt=doubt)
        blocker = next(
            (each for each in self._open_sends(key, poll.start, poll.end or 0) if _is_ahead(each, sent)), None
        )
        if blocker is None:
            return loss
        transaction = f"the transaction of process {blocker.seen.process} (event {blocker.seen.start})"
        if (quiet_s := self._quiet_s(poll.start)) >= self._open_limit_s:
            text = f"{loss.text}; it is lost, or {transaction} still holds it back after {quiet_s:.0f} s"
            return loss._replace(text=text)
        self.held_back.add(key)
        doubt = f"{transaction} may still have been open, which holds later messages back; to get a verdict, "
        doubt += f"poll again {self._open_limit_s:g} s after the last send or fault, and record the times"
        return loss._replace(doubt=doubt)

    def _unrecorded_poll(self, key: str, sent: Placed, poll: OpPair) -> str:
        """The doubt if another poll may have taken the message, and no consumer has come across its place."""
        if poll.invoke.final is True or (key, sent.offset) in self._crossed:
            return ""
        if sent.offset == UNTOLD and (key, poll.start) in self._whole:
            return ""
        if self._is_excerpt:
            return (
                "a poll outside the excerpt may have returned it; to get a verdict, check the whole history"
            )
        for operation, keys in self._unrecorded:
            is_in_time = operation.start < (poll.end or 0) and sent.seen.start < (operation.end or inf)
            if is_in_time and (keys is None or key in keys):
                return (
                    f"process {operation.process} may have got it in an operation whose results are "
                    f"unknown (event {operation.start}); {FROM_THE_BEGINNING}"
                )
        return ""

    @cached_property
    def _crossed(self) -> set[tuple[str, int]]:
        """The offsets that a consumer should have got, given its position."""
        return {
            (gap.key, offset)
            for gap in self._gaps
            if not gap.doubt
            for offset in self._logs.by_key[gap.key].between(gap.after, gap.before)
        }

    @cached_property
    def _whole(self) -> set[tuple[str, int]]:
        """The logs that a consumer has read from their beginning, each with the start of its polls."""
        found = set()
        rewound: dict[int | str, set[str]] = {}
        for operation in self._operations:
            if operation.f in (ASSIGN, SUBSCRIBE):
                seeks = any(op.seeks_to_beginning for op in (operation.invoke, operation.completion) if op)
                rewound[operation.process] = named_logs(operation) if seeks else set()
            found |= {(key, operation.start) for key in rewound.get(operation.process, ())}
        return found

    @cached_property
    def _unrecorded(self) -> list[tuple[OpPair, set[str] | None]]:
        """The operations with unrecorded polls, and the logs of their consumers, if those are known."""
        found = []
        keys: dict[int | str, set[str]] = {}
        for operation in self._operations:
            if operation.f in (ASSIGN, SUBSCRIBE) and operation.outcome != "fail":
                keys[operation.process] = named_logs(operation)
            elif has_unrecorded_poll(operation):
                found.append((operation, keys.get(operation.process)))
        return found

    def _find_open_sends(self, key: str, poll_start: int, poll_end: int) -> list[Placed]:
        """The sends to a log whose transactions may have been open when a poll began. Our own workload also
        records a transaction as failed if its connection broke before it could be aborted."""
        if not self._logs.has_transactions:
            return []
        log = self._logs.by_key[key]
        seen = [each for each in log.polled.values() if (each.seen.end or 0) <= poll_end]
        front = max(seen, key=lambda each: each.offset, default=None)
        front_send = None if front is None else log.writer(front.message)
        outcomes = ("info", "fail") if self._logs.names_offsets else ("info",)
        found = []
        for message, sends in log.sends.items():
            for sent in sends:
                if sent.seen.outcome not in outcomes:
                    continue
                proof = self._logs.proof_of(key, message)
                if proof is not None and (proof.seen.end or 0) < poll_start:
                    continue
                if front is not None and sent.offset != UNTOLD and sent.offset <= front.offset:
                    continue
                if front_send is not None and sent.seen.end is not None and sent.seen.end < front_send.start:
                    continue
                found.append(sent if front is None else sent._replace(offset=max(sent.offset, front.offset)))
        return found

    def _find_quiet_s(self, poll_start: int) -> float:
        """The time from the last acknowledged send or fault to the start of a poll. 0 without times."""
        sends = (access.operation for access in self._logs.accesses() if access.is_send)
        last = last_end(send for send in sends if (send.end or 0) < poll_start)
        faults = [place for place, op in enumerate(self._history[:poll_start]) if op.process == NEMESIS]
        since_ns = self._history[max(0, last, *faults[-1:])].time
        return 0 if since_ns < 0 else (self._history[poll_start].time - since_ns) / 1e9


def _is_ahead(blocker: Placed, sent: Placed) -> bool:
    """Whether a message of another transaction may precede this one in their log. If the offset of
    the `blocker` was not reported, it has the highest one that it is known to exceed."""
    if blocker.seen is sent.seen or (sent.seen.outcome == "ok" and (sent.seen.end or 0) < blocker.seen.start):
        return False
    return sent.offset == UNTOLD or blocker.offset < sent.offset
