"""Chooses the pairs for the requests that a change has touched. Hazards add partners, but spare none.

Our classification is wrong now and then, so each write that it spared would be a false pass. A touched
request meets a copy of itself, a few other requests of its route, the rivals of its unguarded writes, and
each old `save()` that could undo its change.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace

from stormcellar.harness.races.guards.places import OpenHazard
from stormcellar.harness.races.model.code import digest_of
from stormcellar.harness.races.model.limits import CANDIDATES_MAX
from stormcellar.harness.races.model.operations import Operation, RequestId, Suite
from stormcellar.harness.races.model.pairs import Pair, Pairs
from stormcellar.harness.races.planning.pairs import PairMaker, usable_operations
from stormcellar.harness.races.planning.scheduler import candidates


def paths_of(suite: Suite) -> dict[RequestId, str]:
    """A key for each operation, which is equal for those that send the same writes from the same lines."""
    lines = dict(suite.lines)
    return {each.id: digest_of(each.signature, sorted(lines.get(each.id, ()))) for each in suite.operations}


def touched_hazards(hazards: Iterable[OpenHazard], touched: Set[RequestId]) -> Iterator[OpenHazard]:
    """The part of each hazard in which a touched operation is the writer, or its rival."""
    for hazard in hazards:
        exposures = []
        for exposure in hazard.exposures:
            rivals = tuple(rival for rival in exposure.rivals if rival.operation.id in touched)
            if exposure.operation.id in touched:
                exposures.append(exposure)
            elif rivals:
                exposures.append(exposure._replace(rivals=rivals))
        if exposures:
            yield replace(hazard, exposures=tuple(exposures))


def pairs_of_change(
    suite: Suite, usual: Pairs, touched: Set[RequestId], hazards: Iterable[OpenHazard]
) -> tuple[list[Pair], dict[str, list[Pair]]]:
    """All pairs, and the `candidates` of the hazards among them. `usual` has those of a whole search.

    Each touched writer meets itself. The first of those with the same path also meets some other requests of
    its route, which have other values, and each follower on its route, such as its own refusal."""
    writers = [each for each in usable_operations(suite) if each.writes]
    first_of = _first_of_paths([each for each in writers if each.id in touched], paths_of(suite))
    maker = PairMaker(suite, Pairs([], 0))
    for operation in first_of:
        maker.pair_of(operation, operation)
    for pair in usual.chosen:
        if pair.kind == "follower" and pair.first.route == pair.second.route and pair.first.id in touched:
            maker.add(pair)
    of_routes = defaultdict[str, list[Operation]](list)
    for operation in writers:
        of_routes[operation.route].append(operation)
    for operation in first_of:
        for number, rival in enumerate(_rivals(operation, of_routes[operation.route])):
            maker.pair_of(operation, rival, is_late=number > 0)
    for operation in writers:
        if operation.id in touched:
            maker.pair_of(operation, operation, is_late=True)
    of_hazards = candidates(hazards, maker)
    return maker.pairs.chosen, of_hazards


def _first_of_paths(operations: Sequence[Operation], paths: Mapping[RequestId, str]) -> list[Operation]:
    first: dict[str, Operation] = {}
    for operation in operations:
        first.setdefault(paths[operation.id], operation)
    return list(first.values())


def _rivals(operation: Operation, of_route: Sequence[Operation]) -> list[Operation]:
    """Those that write the same columns come first, unless their tests stage a conflict. Only a replay
    shows whether their values differ."""
    others = [each for each in of_route if each.id != operation.id]
    return sorted(others, key=lambda each: (bool(each.staged_writes), each.signature != operation.signature))[
        :CANDIDATES_MAX
    ]
