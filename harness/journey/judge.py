"""Judges overlapping or interrupted requests by what the same requests do one at a time.

This is linearizability with the application as its own model (Burckhardt and others, Line-Up, PLDI 2010).
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final, Literal, NamedTuple

import msgspec

from stormcellar.harness.journey.differences import Difference, Noise, Play, describe
from stormcellar.harness.journey.recording import Stop
from stormcellar.harness.journey.rows import Contents
from stormcellar.harness.journey.stage import NO_RESPONSE, Stage

AFTERWARDS: Final = "afterwards"
NAMES_MAX: Final = 3
LINES_MAX: Final = 4
READS_MAX: Final = 6
NEXT_SECOND_S: Final = 1.1
"""The pause before an order is played again, so that values which come from the clock differ."""

SESSIONS: Final = "django_session"
"""Django saves a session after the view's transaction, so even an atomic view can lose a flash message."""

Order = tuple[int, ...]
"""Positions of requests in the journey."""


class Sent(NamedTuple):
    """A request of a try. `began` and `ended` count the try's events."""

    position: int
    status: int
    began: int
    ended: int

    @property
    def has_failed(self) -> bool:
        return self.status == NO_RESPONSE or self.status >= 400


class Finding(msgspec.Struct, frozen=True):
    """`kind` is `data` for lasting wrong data, `error` for a new server error, `unjudged` if the serial
    orders cannot be trusted, and `other` for the rest. `name` is the same for findings with the same cause,
    and has nothing that depends on a run or on a line of the code. `lines` have the details, and `tables` are
    those with wrong data, beginning with extra and missing rows."""

    kind: Literal["data", "error", "other", "unjudged"]
    name: str
    sentence: str
    lines: list[str] = []
    tables: list[str] = []

    @property
    def has_consequences(self) -> bool:
        return any(line.startswith(AFTERWARDS) for line in self.lines)


class Reference(NamedTuple):
    """The outcome of an order. `statuses` are in the order of the try's requests, with None for those that
    were left out."""

    order: Order
    play: Play
    after: Contents
    statuses: Sequence[int | None]


class Judge:
    """Remembers the outcomes of serial orders, by the position of the contents with which they began.
    `of_restart` has the tables in which a restart has changed rows by itself."""

    def __init__(self, stage: Stage, stops: Sequence[Stop], noise: Noise) -> None:
        self.stage = stage
        self.stops = stops
        self.noise = noise
        self.of_restart: set[str] = set()
        self._played: dict[tuple[int, Order], tuple[Play, Contents]] = {}
        self._is_steady: dict[tuple[int, Order], bool] = {}
        self._forgotten: dict[int, frozenset[str]] = {}

    def finding(
        self,
        base: int,
        sent: Sequence[Sent],
        began_s: float,
        has_crashed: bool,
        at_crash: Contents | None = None,
    ) -> Finding | None:
        """Judges the present contents. It changes them afterwards. `at_crash` has those at the moment when a
        request broke off."""
        after = self.stage.read()
        changes = self.stage.changes(self.stops[base].before, after)
        got = Play([each.status for each in sent], changes, began_s, time.time())
        if not self.is_judged(sent, has_crashed):
            self._played.setdefault((base, tuple([each.position for each in sent])), (got, after))
            return None
        trial = _Trial(self, base, sent, got, after, has_crashed)
        if has_crashed and at_crash is not None:
            self.of_restart |= trial.leave_out_restart(at_crash)
        return trial.finding()

    @staticmethod
    def is_judged(sent: Sequence[Sent], has_crashed: bool) -> bool:
        """Requests that came one at a time are right by definition."""
        return has_crashed or len(list(_orders(sent))) > 1

    def is_explained(self, base: int, sent: Sequence[Sent], began_s: float) -> bool:
        """Whether an order that is already known gives the present contents. It changes nothing."""
        got = Play((), self.stage.changes(self.stops[base].before), began_s, time.time())
        orders = [
            tuple([each.position for each in order]) for kept in _subsets(sent) for order in _orders(kept)
        ]
        known = [self._played[base, it][0] for it in orders if (base, it) in self._played]
        known += [Play((), (), began_s, began_s)] * (() in orders)
        return any(not self.noise.differences(got, play) for play in known)

    def played(self, base: int, order: Order) -> tuple[Play, Contents]:
        if (base, order) not in self._played:
            requests = [self.stops[position].request for position in order]
            self._played[base, order] = self.stage.play(self.stops[base].before, requests)
        return self._played[base, order]

    def learn(self, base: int, orders: Sequence[Order]) -> bool:
        """Plays the orders a second time, to learn what is generated. Returns False if a status differs then,
        because the application then depends on something that a restore does not reach."""
        new = [order for order in dict.fromkeys(orders) if (base, order) not in self._is_steady]
        firsts = [self.played(base, order)[0] for order in new]
        time.sleep(NEXT_SECOND_S * bool(new))
        for order, first in zip(new, firsts, strict=True):
            requests = [self.stops[position].request for position in order]
            second, _ = self.stage.play(self.stops[base].before, requests, shifts=True)
            self._is_steady[base, order] = is_steady = list(first.statuses) == list(second.statuses)
            if is_steady:
                self.noise.learn(first, second)
        return all(self._is_steady[base, order] for order in orders)

    def forgotten(self, position: int) -> frozenset[str]:
        """The tables that a request changed in the journey, but no longer changes after a restore. An
        application that keeps its rows in memory finds the work already done, and may still answer 200."""
        if position not in self._forgotten:
            stop = self.stops[position]
            plays = [self.stage.play(stop.before, [stop.request])[0] for _ in range(2)]
            self._forgotten[position] = stop.tables - stop.tables.intersection(
                *({it.table for it in play.changes} for play in plays)
            )
        return self._forgotten[position]


class _Trial:
    """The judgement of one try."""

    def __init__(
        self, judge: Judge, base: int, sent: Sequence[Sent], got: Play, after: Contents, has_crashed: bool
    ) -> None:
        self._judge, self._stage, self._noise = judge, judge.stage, judge.noise
        self._base, self._sent, self._got, self._after = base, sent, got, after
        self._has_crashed = has_crashed
        self._whole = [self._reference(order) for order in _orders(sent)]
        self._left_out: set[tuple[str, str]] = set()

    def leave_out_restart(self, at_crash: Contents) -> set[str]:
        """Many applications write when they start, and no serial order has a restart. So rows do not count if
        they only changed after the crash, and the whole request does not write them. Returns their tables."""
        own = [*self._stage.changes(self._judge.stops[self._base].before, at_crash)]
        own += [change for reference in self._whole for change in reference.play.changes]
        self._left_out = {(it.table, it.key) for it in self._noise.counted(self._got.changes)}
        self._left_out -= {(it.table, it.key) for it in own}
        return {table for table, _ in self._left_out}

    def finding(self) -> Finding | None:
        if not any(self._matches(it) and list(it.statuses) == list(self._got.statuses) for it in self._whole):
            allowed = [self._reference(order) for kept in _subsets(self._sent) for order in _orders(kept)]
            if not any(map(self._matches, allowed)) and not self._judge.learn(
                self._base, [it.order for it in allowed]
            ):
                return self._unjudged(self._racing, "got other statuses")
            if not (matching := list(filter(self._matches, allowed))):
                return self._wrong_data(allowed)
            if not self._has_crashed:
                return self._new_error() or self._lost_change(matching) or self._other_status(matching)
        return self._repeated_by_retry() if self._has_crashed else None

    def _reference(self, order: Sequence[Sent]) -> Reference:
        positions = tuple([each.position for each in order])
        play, after = self._judge.played(self._base, positions)
        statuses = dict(zip(order, play.statuses, strict=True))
        return Reference(positions, play, after, [statuses.get(each) for each in self._sent])

    def _matches(self, reference: Reference) -> bool:
        return not self._differences(self._got, reference)

    def _differences(self, got: Play, reference: Reference) -> list[Difference]:
        """The rows that only a server error adds are its log."""
        found = self._noise.differences(got, reference.play)
        found = [it for it in found if (it.table, it.key) not in self._left_out]
        found = [it for it in found if not (it.table == SESSIONS and self._has_crashed)]
        if any(status >= 500 for status in got.statuses):
            usual = {change.table for each in self._whole for change in each.play.changes}
            return [it for it in found if it.table in usual or it.key or it.kind != "extra"]
        return found

    def _wrong_data(self, allowed: Sequence[Reference]) -> Finding:
        """The nearest order is one that gives the same statuses, if there is one. After a crash, it is the
        whole request, because the differences then say what was left undone."""

        def distance(reference: Reference) -> tuple[int, int]:
            size = sum(len(it.columns) or 2 for it in self._differences(self._got, reference))
            return size, sum(
                own != other for own, other in zip(self._got.statuses, reference.statuses, strict=True)
            )

        nearest = min(self._whole if self._has_crashed else allowed, key=distance)
        found = self._differences(self._got, nearest)
        tables = list(dict.fromkeys(it.table for it in sorted(found, key=lambda it: it.kind == "other")))
        if stale := [each for each in self._sent if self._judge.forgotten(each.position) & {*tables}]:
            return self._unjudged(stale, "changed less")
        names = sorted({name for each in found for name in each.names})
        what = ", ".join(names[:NAMES_MAX]) + " and more" * (len(names) > NAMES_MAX)
        lines = [describe(each, self._noise.generated) for each in found[:LINES_MAX]]
        lines = [f"compared with {self._in_words(nearest)}:", *[f"  {line}" for line in lines]]
        if not self._has_crashed:
            sentence = f"no order of the requests gives this result: {what}"
            return Finding("data", f"race: {what}", sentence, [*lines, *self._consequences(nearest)], tables)
        if not self._unanswered:
            sentence = f"the client was told that it had worked, but the result is wrong: {what}"
            return Finding("data", f"crash: {what}", sentence, [*lines, *self._consequences(nearest)])
        if not self._after_retry():
            return Finding(
                "other",
                f"crash: {what}",
                f"a crash leaves a half-done change that a retry repairs: {what}",
                lines,
            )
        sentence = f"the request is half done, and a retry does not repair that: {what}"
        return Finding("data", f"crash: {what}", sentence, [*lines, *self._consequences(nearest)])

    def _unjudged(self, requests: Sequence[Sent], how: str) -> Finding:
        sentence = (
            f"{self._shapes(requests)} {how} after a restore of the databases, so the application may keep "
            "state in its memory or in files; a scenario with a rule can check that"
        )
        return Finding("unjudged", "unsteady", sentence)

    def _shapes(self, requests: Sequence[Sent]) -> str:
        return " and ".join(dict.fromkeys(self._judge.stops[it.position].request.shape for it in requests))

    @property
    def _unanswered(self) -> list[Sent]:
        return [each for each in self._sent if each.status == NO_RESPONSE or each.status >= 500]

    def _after_retry(self) -> list[Difference]:
        """How the contents differ from those of a single request, once the client has sent it again. If that
        fails, the crashed request may still hold a lock, so the client tries again when that has expired."""
        found, has_failed = self._retried(self._after)
        later = self._judge.stage.expired(self._judge.stops[self._base].before, self._after)
        return self._retried(later)[0] if found and has_failed and later != self._after else found

    def _retried(self, contents: Contents) -> tuple[list[Difference], bool]:
        """Also returns whether a request has failed again."""
        self._stage.restore(contents)
        statuses = [self._stage.send(self._judge.stops[each.position].request) for each in self._unanswered]
        got = Play(
            (), self._stage.changes(self._judge.stops[self._base].before), self._got.began_s, time.time()
        )
        if self._differences(got, self._whole[0]):
            self._judge.learn(self._base, [self._whole[0].order])
        return self._differences(got, self._whole[0]), any(it == NO_RESPONSE or it >= 400 for it in statuses)

    def _repeated_by_retry(self) -> Finding | None:
        """A second effect is only a finding if the application ignores a repeated request without a crash."""
        if not self._unanswered or not (found := self._after_retry()):
            return None
        once = self._whole[0]
        twice = (*once.order, *(each.position for each in self._unanswered))
        if not self._judge.learn(self._base, [twice]) or self._differences(
            self._judge.played(self._base, twice)[0], once
        ):
            return None
        what = ", ".join(sorted({name for each in found for name in each.names})[:NAMES_MAX])
        lines = [f"  {describe(each, self._noise.generated)}" for each in found[:LINES_MAX]]
        sentence = f"a retry after the crash gives another result than a single request: {what}"
        return Finding("data", f"retry: {what}", sentence, [f"compared with {self._in_words(once)}:", *lines])

    def _new_error(self) -> Finding | None:
        usual = {
            each.position
            for it in self._whole
            for each, status in zip(self._sent, it.statuses, strict=True)
            if status == NO_RESPONSE or (status or 0) >= 500
        }
        for each in self._unanswered:
            if each.position not in usual and self._judge.learn(self._base, [it.order for it in self._whole]):
                request, got = self._judge.stops[each.position].request, each.status or "no response"
                sentence = f"{request.shape} got {got}, which it gets in no order of the requests"
                name = f"{each.status or 'no response'}: {request.shape}"
                return Finding("error", name, sentence, self._serial_statuses())
        return None

    def _lost_change(self, matching: Sequence[Reference]) -> Finding | None:
        """Two users both take a ticket, and both get 200. The contents are those of an order that refuses one
        of them, so that one's change was overwritten. A row that is gone does not count, because it would
        have been deleted with the change, too."""
        for each in self._racing:
            at = self._sent.index(each)
            if each.has_failed or not all((it.statuses[at] or 0) >= 400 for it in matching):
                continue
            alone = self._reference([it for it in self._sent if it is each or it not in self._racing])
            if not self._overwritten(alone) or self._judge.forgotten(each.position):
                continue
            if self._judge.learn(self._base, [alone.order]) and (found := self._overwritten(alone)):
                what = ", ".join(sorted({name for it in found for name in it.names})[:NAMES_MAX])
                sentence = f"a request got {each.status} instead of a refusal, and its change is lost: {what}"
                lines = [f"  {describe(it, self._noise.generated)}" for it in found[:LINES_MAX]]
                lines = [*self._serial_statuses(), f"compared with {self._in_words(alone)}:", *lines]
                return Finding("data", f"lost: {what}", sentence, lines, [it.table for it in found])
        return None

    def _overwritten(self, alone: Reference) -> list[Difference]:
        """The columns that a request changes by itself, and that now have other values."""
        changed = {
            (it.table, it.key, column)
            for it in alone.play.changes
            for column, value in it.values.items()
            if it.kind == "changed" and value != it.before[column]
        }
        found = [
            it._replace(columns=tuple([own for own in it.columns if (it.table, it.key, own) in changed]))
            for it in self._differences(self._got, alone)
        ]
        return [it for it in found if it.columns]

    def _other_status(self, matching: Sequence[Reference]) -> Finding | None:
        """A refusal that leaves no trace is allowed."""
        for reference in matching:
            if all(
                each.has_failed or each.status == status
                for each, status in zip(self._sent, reference.statuses, strict=True)
            ):
                return None
        if stale := [each for each in self._racing if self._judge.forgotten(each.position)]:
            return self._unjudged(stale, "changed less")
        shapes = self._shapes(self._racing)
        got = " and ".join(str(each.status) for each in self._racing)
        return Finding(
            "other",
            f"status: {shapes}",
            f"{shapes} got {got} at once, as in no order",
            self._serial_statuses(),
        )

    @property
    def _racing(self) -> list[Sent]:
        """The requests that overlap another one, or else the last one."""
        sent = self._sent
        return [
            a for a in sent if any(a is not b and a.began < b.ended and b.began < a.ended for b in sent)
        ] or [*sent[-1:]]

    def _consequences(self, nearest: Reference) -> list[str]:
        """Sends the journey's reads and these requests again, here and after the nearest order."""
        stops = self._judge.stops
        reads = {stop.request.title: stop.request for stop in stops if stop.request.method == "GET"}
        again = [
            *list(reads.values())[:READS_MAX],
            *dict.fromkeys(stops[each.position].request for each in self._racing),
        ]
        lines = []
        for request in dict.fromkeys(again):
            got, usual = (
                self._stage.play(it, [request])[0].statuses[0] for it in (self._after, nearest.after)
            )
            if got != usual:
                lines.append(f"{AFTERWARDS}, {request.title} gets {got or 'no response'} instead of {usual}")
        return lines[:LINES_MAX]

    def _serial_statuses(self) -> list[str]:
        return list(dict.fromkeys(f"one at a time: {self._in_words(it)}" for it in self._whole))

    def _in_words(self, reference: Reference) -> str:
        """For example, `request 2 (200), then request 3 (409)`."""
        steps = [
            f"request {at + 1} ({status})"
            for at, status in zip(reference.order, reference.play.statuses, strict=True)
        ]
        return ", then ".join(steps) or "no request at all"


def _orders(sent: Sequence[Sent]) -> Iterator[Sequence[Sent]]:
    """The orders in which no request comes before one that had ended when it began."""
    if not sent:
        yield ()
    for first in sent:
        if not any(other.ended < first.began for other in sent):
            yield from ((first, *rest) for rest in _orders([other for other in sent if other is not first]))


def _subsets(sent: Sequence[Sent]) -> Iterator[Sequence[Sent]]:
    """All requests, and then those that remain if some of the failed ones have left no trace."""
    failed = [each for each in sent if each.has_failed][-3:]
    for count in range(len(failed) + 1):
        for left_out in combinations(failed, count):
            yield [each for each in sent if each not in left_out]
