"""Lists the pairs of operations that can overlap.

Any two writing requests form a pair. Their number grows with the square of the suite, so one command only
plans a part that grows in proportion to it, and the rest counts as left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, product
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.races.model.limits import CALL_PARTNERS_MAX, CALL_REPEATS_MAX, PARTNERS_MAX
from stormcellar.harness.races.model.operations import Operation, RequestId, Suite
from stormcellar.harness.races.model.pairs import Pair, Pairs
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

EARLIER_MAX: Final = 8
"""A second user repeats at most this many earlier operations of a test."""


def pairs_of(suite: Suite) -> Pairs:
    """The pairs that every command plans, the cheap and likely ones first. Each writing request overlaps
    itself and its followers, and the first of those that look alike also meets its nearest partners."""
    operations = usable_operations(suite)
    alike = _by_signature(operations)
    distinct = [own[0] for own in alike]
    followers = list(_followers(operations))
    earlier = _earlier(operations)
    chosen = [Pair("itself", each, each, earlier=earlier.get(each.id)) for each in distinct]
    chosen += [pair for pair in followers if not pair.is_late]
    others = [Pair("other", first, rest[0]) for first, *rest in alike if rest and _may_collide(first, first)]
    requests = [operation for operation in distinct if not operation.id.is_call]
    chosen += [*others, *_nearest_partners(requests)]
    chosen += _partners_of_calls(distinct, set(map(_ids, chosen)))
    repeats = _repeats([own[: CALL_REPEATS_MAX + 1] if own[0].id.is_call else own for own in alike])
    chosen += [Pair("itself", operation, operation, is_late=True) for operation in repeats]
    usual = {operation.id for operation in (*distinct, *repeats)}
    for pair in followers:
        if pair.is_late and all(id in usual or not id.is_call for id in _ids(pair)):
            chosen.append(pair)
    writers = sum(map(len, alike))
    taken = {_ids(pair) for pair in chosen if pair.second.writes}
    return Pairs(chosen, writers * (writers + 1) // 2 - len(taken))


def further_pairs(suite: Suite, chosen: Sequence[Pair]) -> Iterator[Pair]:
    """The pairs that `pairs_of` has left out: first those of a call with itself, then those of distinct
    requests, and of these first the ones that use a common table."""
    taken = set(map(_ids, chosen))
    operations = [operation for operation in usable_operations(suite) if operation.writes]
    distinct = [own[0] for own in _by_signature(operations)]
    for operation in _repeats(_by_signature(operations)):
        if (operation.id, operation.id) not in taken:
            yield Pair("itself", operation, operation, is_late=True)
    for candidates, must_collide in product((distinct, operations), (True, False)):
        for one, two in _by_distance(len(candidates)):
            pair = Pair("other", candidates[one], candidates[two], is_late=True)
            if _ids(pair) not in taken and (not must_collide or _may_collide(pair.first, pair.second)):
                taken.add(_ids(pair))
                yield pair


class PairMaker:
    """Gives the pair of any two operations of a suite, and adds it to the chosen ones."""

    def __init__(self, suite: Suite, pairs: Pairs) -> None:
        operations = usable_operations(suite)
        self._places = {operation.id: place for place, operation in enumerate(operations)}
        self._earlier = _earlier(operations)
        self._chosen, self._total = {_ids(pair): pair for pair in pairs.chosen}, pairs.total
        self._refusals = {pair.first.id: pair for pair in reversed(pairs.chosen) if pair.has_refusal}

    @property
    def pairs(self) -> Pairs:
        return Pairs(list(self._chosen.values()), self._total - len(self._chosen))

    def pair_of(self, one: Operation, two: Operation, is_late: bool = False) -> Pair:
        """A pair that is already among the early ones stays there."""
        first, second = sorted((one, two), key=lambda operation: self._places[operation.id])
        known = self._chosen.get((first.id, second.id))
        is_late = is_late and (known is None or known.is_late)
        if first.id == second.id:
            pair = Pair("itself", first, first, is_late, None if is_late else self._earlier.get(first.id))
        else:
            pair = replace(known or Pair("other", first, second), is_late=is_late)
        self.add(pair)
        return pair

    def add(self, pair: Pair) -> None:
        self._chosen[_ids(pair)] = pair
        if pair.has_refusal:
            self._refusals.setdefault(pair.first.id, pair)

    def refusal_of(self, operation: Operation) -> Pair | None:
        """The pair with the request that its test has seen refused because of it, if there is one."""
        return self._refusals.get(operation.id)


def _ids(pair: Pair) -> tuple[RequestId, RequestId]:
    return pair.first.id, pair.second.id


def usable_operations(suite: Suite) -> list[Operation]:
    """The requests without a server error, in the order of the tests."""
    places = {test: place for place, test in enumerate(suite.tests)}
    usable = [operation for operation in suite.operations if operation.status < 500]
    return sorted(usable, key=lambda operation: places.get(operation.id.test, 0))


def _earlier(operations: Sequence[Operation]) -> dict[RequestId, tuple[Operation, ...]]:
    """What each operation's test has done before it, apart from refused requests."""
    found: dict[RequestId, tuple[Operation, ...]] = {}
    for _, of_test in groupby(operations, lambda operation: operation.id.test):
        done: tuple[Operation, ...] = ()
        for operation in of_test:
            if len(done) <= EARLIER_MAX:
                found[operation.id] = done
                if operation.writes or operation.status < 400:
                    done += (operation,)
    return found


def _by_signature(operations: Sequence[Operation]) -> list[list[Operation]]:
    """The writing requests that look alike."""
    alike: dict[str, list[Operation]] = {}
    for operation in operations:
        if operation.writes:
            alike.setdefault(operation.signature, []).append(operation)
    return list(alike.values())


def _repeats(alike: Sequence[Sequence[Operation]]) -> list[Operation]:
    """The second of each kind, then the third, and so on."""
    return [own[at] for at in range(1, max(map(len, alike), default=0)) for own in alike if at < len(own)]


def _partners_of_calls(
    distinct: Sequence[Operation], taken: set[tuple[RequestId, RequestId]]
) -> Iterator[Pair]:
    """The nearest partners of a call are usually other calls of its test. So it also meets the nearest
    requests that change one of its tables."""
    partners = Counter[tuple[RequestId, bool]]()
    for one, two in _nearest_first(distinct):
        pair = Pair("other", distinct[one], distinct[two])
        calls = [id for id in _ids(pair) if id.is_call]
        may_overwrite = len(calls) == 1 and not pair.first.changes.isdisjoint(pair.second.changes)
        has_room = any(partners[id, may_overwrite] < CALL_PARTNERS_MAX for id in calls)
        if has_room and _ids(pair) not in taken and _may_collide(pair.first, pair.second):
            partners.update((id, may_overwrite) for id in calls)
            yield pair


def _nearest_partners(distinct: Sequence[Operation]) -> Iterator[Pair]:
    partners = Counter[int]()
    for one, two in _nearest_first(distinct):
        if min(partners[one], partners[two]) < PARTNERS_MAX and _may_collide(distinct[one], distinct[two]):
            partners.update((one, two))
            yield Pair("other", distinct[one], distinct[two])


def _by_distance(count: int) -> Iterator[tuple[int, int]]:
    for distance in range(1, count):
        for one in range(count - distance):
            yield one, one + distance


def _nearest_first(operations: Sequence[Operation]) -> Iterator[tuple[int, int]]:
    """The positions of any two of which the first writes a table that the second uses."""
    written = [operation.writes for operation in operations]
    used = [operation.reads | operation.writes for operation in operations]
    for one, two in _by_distance(len(operations)):
        if not written[one].isdisjoint(used[two]):
            yield one, two


def _followers(operations: Sequence[Operation]) -> Iterator[Pair]:
    """Pairs each request with the test's last writer, and with the last one of its own route. That includes a
    refused request, because the refusal shows that the test has reached a limit. A call between two requests
    does not part them."""
    seen: set[tuple[str, str]] = set()
    for _, of_test in groupby(operations, lambda operation: operation.id.test):
        writers: list[Operation] = []
        for operation in of_test:
            of_route = [writer for writer in writers if writer.route == operation.route]
            of_kind = [writer for writer in writers if writer.id.is_call == operation.id.is_call]
            for earlier in dict.fromkeys((*writers[-1:], *of_kind[-1:], *of_route[-1:])):
                signatures = earlier.signature, operation.signature
                if earlier.writes & (operation.reads | operation.writes):
                    yield Pair("follower", earlier, operation, is_late=signatures in seen)
                    seen.add(signatures)
            if operation.writes:
                writers.append(operation)


def _may_collide(one: Operation, two: Operation) -> bool:
    """Whether their tables show that each can miss or overwrite something of the other's."""

    def disturbs(writer: Operation, other: Operation) -> bool:
        return bool(writer.writes & (other.reads | other.changes))

    is_checked = bool(one.inserts & two.inserts & (one.reads | two.reads))
    return is_checked or (disturbs(one, two) and disturbs(two, one))
