"""The writes of a history, and the times in which none was acknowledged."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.incidents.rows import Outage
from stormcellar.checkers.op_errors import ANSWERS

OUTAGE_S: Final = 1.0
"""A shorter time without writes is no incident by itself."""
IDLE_S: Final = 1.0
"""If the clients ask for nothing for longer than this, the system is not to blame for that time."""
NEIGHBOURS: Final = 10
"""This many acknowledgements on each side of a gap show which clients can write at all."""


class Request(NamedTuple):
    """`node` is the one whose client has sent it, and `via` the one that has responded, if that is known. A
    request that is still open at the end of the history is `done_s` then."""

    sent_s: float
    done_s: float
    is_ok: bool
    node: str | None
    via: str | None
    is_final: bool
    is_declined: bool
    """Whether it has failed with an error that a working system gives, too, such as a conflict."""


class Writes:
    """`sent` has the ordinary writes in the order in which they were sent, and `acknowledged` those that have
    succeeded, in the order of their responses. `with_final` also has the successes of the final phase."""

    def __init__(self, history: Sequence[Op], is_read_only: Callable[[Op], bool]) -> None:
        writes, reads = _requests(history, is_read_only)
        self.with_final = sorted([write for write in writes if write.is_ok], key=_done_s)
        self.acknowledged = [write for write in self.with_final if not write.is_final]
        self.sent = sorted([write for write in writes if not write.is_final], key=_sent_s)
        self._open_until_s = list(accumulate([write.done_s for write in self.sent], max))
        self._stuck_reads = [
            read for read in reads if not read.is_final and read.done_s - read.sent_s >= IDLE_S
        ]

    def acknowledged_in(self, from_s: float, until_s: float) -> list[Request]:
        """Those that were both sent and acknowledged in this time."""
        first = bisect_left(self.acknowledged, from_s, key=_done_s)
        last = bisect_right(self.acknowledged, until_s, key=_done_s)
        return [write for write in self.acknowledged[first:last] if write.sent_s >= from_s]

    def open_in(self, from_s: float, until_s: float) -> list[Request]:
        """Those that were sent before `until_s`, and ended after `from_s`."""
        first, last = bisect_right(self._open_until_s, from_s), bisect_left(self.sent, until_s, key=_sent_s)
        return [write for write in self.sent[first:last] if write.done_s > from_s]

    def gaps(self, first_fault_s: float = inf) -> list[Outage]:
        """The time before each acknowledgement, however short, and that after the last one.

        A gap runs from one acknowledgement to the next, and a request that waits counts like one that is
        refused. It leaves out the time at either end in which no client wanted to write, because a low rate
        or a pause for reading is no outage. Neither are the refusals of clients that have no success at other
        times, such as those of a standby. A client that is stuck in a read would have written. Before its
        first acknowledgement, the system is still starting, so that time only counts from the first fault."""
        wishes = _Wishes([*self.sent, *self._stuck_reads])
        unserved = [write for write in self.sent if not write.is_ok or write.done_s - write.sent_s >= IDLE_S]
        unserved += self._stuck_reads
        failed = _Wishes([request for request in unserved if not request.is_ok])
        by_node = _by_node(unserved)
        waiting = _by_node([write for write in self.sent if write.done_s - write.sent_s >= IDLE_S])

        def has_suffered(place: int, from_s: float, until_s: float) -> bool:
            served = self._served_around(place) or by_node.keys()
            before = _nodes(self.acknowledged[max(0, place - NEIGHBOURS) : place])
            wishes = [by_node.get(node) for node in served] + [waiting.get(node) for node in before]
            return any(each.were_open(from_s, until_s) for each in wishes if each is not None)

        since_s = min([first_fault_s, *[write.done_s for write in self.acknowledged[:1]]])
        gaps = []
        for place, write in enumerate(self.acknowledged):
            if write.done_s <= since_s:
                continue
            asked_s, until_s = max(since_s, write.sent_s), write.done_s
            if has_suffered(place, since_s, until_s):
                asked_s = wishes.first_after(since_s)
            if asked_s < write.sent_s - IDLE_S and not wishes.is_near(write.sent_s):
                until_s = max(asked_s, failed.last_before(write.sent_s))
            gaps.append(_gap(since_s, asked_s, until_s, has_ended=True))
            since_s = write.done_s
        last_s = max([write.done_s for write in self.sent], default=-inf)
        if last_s > since_s:
            is_outage = has_suffered(len(self.acknowledged), since_s, last_s)
            gaps.append(_gap(since_s, wishes.first_after(since_s) if is_outage else last_s, last_s, False))
        return gaps

    def _served_around(self, place: int) -> set[str | None]:
        """The nodes whose clients could write on both sides of the gap before this acknowledgement, and
        those of the two acknowledgements that bound it. The last gap has only one side."""
        before = self.acknowledged[max(0, place - NEIGHBOURS) : place]
        after = self.acknowledged[place : place + NEIGHBOURS]
        return (_nodes(before) & _nodes(after or before)) | _nodes([*before[-1:], *after[:1]])


def _nodes(requests: Sequence[Request]) -> set[str | None]:
    return {request.node for request in requests}


def _by_node(requests: Sequence[Request]) -> dict[str | None, _Wishes]:
    return {node: _Wishes([each for each in requests if each.node == node]) for node in _nodes(requests)}


def _gap(since_s: float, asked_s: float, until_s: float, has_ended: bool) -> Outage:
    was_idle = asked_s - since_s > min(IDLE_S, until_s - asked_s)
    return Outage(round(asked_s if was_idle else since_s, 6), round(until_s, 6), has_ended)


class _Wishes:
    """The times in which some requests were open."""

    def __init__(self, requests: Sequence[Request]) -> None:
        in_order = sorted(requests, key=_sent_s)
        self._sent_s = [request.sent_s for request in in_order]
        self._open_until_s = list(accumulate([request.done_s for request in in_order], max))

    def first_after(self, at_s: float) -> float:
        """The first moment from this one on at which a request was open."""
        place = bisect_right(self._open_until_s, at_s)
        return max(at_s, self._sent_s[place]) if place < len(self._sent_s) else at_s

    def last_before(self, at_s: float) -> float:
        """The last moment until this one at which an earlier request was open."""
        place = bisect_left(self._sent_s, at_s)
        return min(at_s, self._open_until_s[place - 1]) if place else -inf

    def were_open(self, from_s: float, until_s: float) -> bool:
        place = bisect_right(self._open_until_s, from_s)
        return place < len(self._sent_s) and self._sent_s[place] < until_s

    def is_near(self, at_s: float) -> bool:
        return at_s - self.last_before(at_s) <= IDLE_S


def _requests(
    history: Sequence[Op], is_read_only: Callable[[Op], bool]
) -> tuple[list[Request], list[Request]]:
    """The writes and the reads."""
    writes, reads = list[Request](), list[Request]()
    waiting: dict[int | str, Op] = {}

    def add(invoked: Op, done_ns: int, is_ok: bool, via: str | None, is_declined: bool = False) -> None:
        times_s = invoked.time / 1e9, done_ns / 1e9
        request = Request(*times_s, is_ok, invoked.node, via, bool(invoked.final), is_declined)
        (reads if is_read_only(invoked) else writes).append(request)

    for op in history:
        if op.process == NEMESIS:
            continue
        if op.type == "invoke":
            waiting[op.process] = op
        elif (invoked := waiting.pop(op.process, None)) is not None:
            is_declined = op.type == "fail" and ANSWERS.match(str(op.error)) is not None
            add(invoked, op.time, op.type == "ok", op.via, is_declined)
    for invoked in waiting.values():
        add(invoked, history[-1].time, False, None)
    return writes, reads


_sent_s: Final = attrgetter("sent_s")
_done_s: Final = attrgetter("done_s")
