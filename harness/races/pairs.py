"""Chooses the pairs of requests that are to overlap, and divides them into batches of a bounded size."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, product
from typing import Final, Literal, NamedTuple

from msgspec import Struct

from stormcellar.harness.races.code import digest_of
from stormcellar.harness.races.operations import Operation, RequestId, Suite

COPIES_MAX: Final = 96
"""The requests of one batch. Each is a sleeping process while its batch is searched."""
LATE_ROUND: Final = 3
"""When the pairs within one view are searched, and those that write no common table."""
PARTNERS_MAX: Final = 40
"""A conflicting pair is left out if both of its requests already have this many partners in nearer tests."""


class Pair(Struct, frozen=True):
    """A request with `itself`, with its `follower` in the same test, or with any `other` one."""

    kind: Literal["itself", "follower", "other"]
    first: Operation
    second: Operation

    @property
    def name(self) -> str:
        """Unlike the `digest`, it survives a fix that changes the statements."""
        return digest_of(self.kind, self.first.id, self.second.id)

    @property
    def digest(self) -> str:
        return digest_of(
            self.kind, self.first.id, self.first.signature, self.second.id, self.second.signature
        )


class Pairs(NamedTuple):
    chosen: list[Pair]
    left_out: int


def pairs_of(suite: Suite) -> Pairs:
    """The cheap and likely pairs come first, in case the time runs out."""
    places = {test: place for place, test in enumerate(suite.tests)}
    usable = [operation for operation in suite.operations if operation.status < 500]
    operations = sorted(usable, key=lambda operation: places.get(operation.id.test, 0))
    alike: dict[str, list[Operation]] = {}
    for operation in operations:
        if operation.writes:
            alike.setdefault(operation.signature, []).append(operation)
    distinct = [own[0] for own in alike.values()]
    chosen = [*(Pair("itself", operation, operation) for operation in distinct), *_followers(operations)]
    for first, *others in alike.values():  # the same path, but probably with other values
        if others and _may_collide(first, first):
            chosen.append(Pair("other", first, others[0]))
    conflicting = []
    partners, left_out = Counter[int](), 0
    for one, two in _nearest_first(distinct):
        if not _may_collide(distinct[one], distinct[two]):
            continue
        if min(partners[one], partners[two]) < PARTNERS_MAX:
            partners.update((one, two))
            conflicting.append(Pair("other", distinct[one], distinct[two]))
        else:
            left_out += 1
    return Pairs([*chosen, *_broadest_first(conflicting)], left_out)


def _nearest_first(operations: Sequence[Operation]) -> Iterator[tuple[int, int]]:
    """The positions of any two of which the first writes a table that the second uses."""
    written = [operation.writes for operation in operations]
    used = [operation.reads | operation.writes for operation in operations]
    for distance in range(1, len(operations)):
        for one in range(len(operations) - distance):
            if not written[one].isdisjoint(used[one + distance]):
                yield one, one + distance


def _broadest_first(pairs: Sequence[Pair]) -> list[Pair]:
    """Each view meets one other view at each table that both write, before any meets its second one."""
    turns, rounds = Counter[tuple[str, str]](), []
    for pair in pairs:
        routes = {pair.first.route, pair.second.route}
        tables = pair.first.writes & pair.second.writes if len(routes) > 1 else ()
        contests = list(product(routes, tables))
        rounds.append(min([turns[contest] for contest in contests], default=LATE_ROUND))
        turns.update(contests)
    return [pairs[number] for number in sorted(range(len(pairs)), key=rounds.__getitem__)]


def _followers(operations: Sequence[Operation]) -> Iterator[Pair]:
    """Pairs each request with the test's last writer, and with the last one of its own route. That includes a
    refused request, because the refusal shows that the test has reached a limit."""
    seen: set[tuple[str, str]] = set()
    for _, of_test in groupby(operations, lambda operation: operation.id.test):
        writers: list[Operation] = []
        for operation in of_test:
            of_route = [writer for writer in writers if writer.route == operation.route]
            for earlier in (*writers[-1:], *of_route[-1:]):
                signatures = earlier.signature, operation.signature
                if signatures not in seen and earlier.writes & (operation.reads | operation.writes):
                    seen.add(signatures)
                    yield Pair("follower", earlier, operation)
            if operation.writes:
                writers.append(operation)


def _may_collide(one: Operation, two: Operation) -> bool:
    """Two requests are in some serial order unless each can miss or overwrite something of the other's."""

    def disturbs(writer: Operation, other: Operation) -> bool:
        return bool(writer.writes & (other.reads | other.changes))

    is_checked = bool(one.inserts & two.inserts & (one.reads | two.reads))
    return is_checked or (disturbs(one, two) and disturbs(two, one))


def batches(pairs: Sequence[Pair], suite: Suite) -> Iterator[list[Pair]]:
    """Requests of neighboring tests form a block, and the pairs between two blocks stay together, so that few
    tests have to run more than once again."""
    places = {test: place for place, test in enumerate(suite.tests)}
    ids = sorted(requests_of(pairs), key=lambda id: places.get(id.test, 0))
    block_of = {id: place // (COPIES_MAX // 2) for place, id in enumerate(ids)}

    def blocks(number: int) -> tuple[int, int]:
        low, high = sorted((block_of[pairs[number].first.id], block_of[pairs[number].second.id]))
        return high - low, low

    batch: list[int] = []
    for _, group in groupby(sorted(range(len(pairs)), key=blocks), blocks):
        numbers = list(group)
        if len(requests_of([pairs[number] for number in (*batch, *numbers)])) > COPIES_MAX:
            yield [pairs[number] for number in sorted(batch)]
            batch = []
        batch += numbers
    if batch:
        yield [pairs[number] for number in sorted(batch)]


def requests_of(pairs: Sequence[Pair]) -> dict[RequestId, Operation]:
    return {operation.id: operation for pair in pairs for operation in (pair.first, pair.second)}
