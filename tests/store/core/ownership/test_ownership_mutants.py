"""Random runs find each broken rule of docs/design/ownership.md."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from stormcellar.store.core.caspaxos import QuorumSource
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Done, Found, Get, Layout, Pulled, Put, Question, Unable
from stormcellar.store.core.node import Node
from stormcellar.store.core.ownership import layout_state, registration
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.ownership.layout_state import LayoutState, MembershipStatus
from stormcellar.store.core.ownership.leader import LayoutLeader
from stormcellar.store.core.ownership.rows import RegisterMove
from stormcellar.store.core.ownership.transfer import Transfer
from stormcellar.store.core.procedure import Group, Procedure
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.transactions import keys
from tests.support.random_driver import RandomDriver
from tests.support.register_clients import MembershipRun

Patch = pytest.MonkeyPatch


def _serves_whatever_it_has_forgotten(patch: Patch) -> None:
    def stands(self: LayoutState) -> MembershipStatus:
        return "serves" if self._node.placement.instance_ids(self._node.name) else "newcomer"

    patch.setattr(LayoutState, "_current_status", stands)


def _skips_the_registers(patch: Patch) -> None:
    patch.setattr(RegisterMove, "_copy", lambda self, rows: (0, []))


def _skips_the_data(patch: Patch) -> None:
    take_in = Transfer._take_in

    def without(self: Transfer, place: Placement, name: str, page: Pulled) -> Procedure[None]:
        return take_in(self, place, name, Pulled(page.rid, (), page.registers, page.through, page.more))

    patch.setattr(Transfer, "_take_in", without)


def _asks_only_the_new_owners(patch: Patch) -> None:
    def owners(c: RequestContext, key: str) -> QuorumSource:
        def whom() -> Quorums:
            place = c.node.placement
            return Quorums(
                place.epoch, (Group(place.replicas(key)[-1], len(place.replicas(key)[-1]) // 2 + 1),)
            )

        return whom

    patch.setattr(keys, "owners", owners)


def _answers_whatever_the_epoch(patch: Patch) -> None:
    def question(self: Node, peer: str, question: Question) -> None:
        try:
            if self._layout_state.serves:
                self._questions[type(question)](peer, question)
        except DamagedRecord:
            self.send(peer, Unable(question.rid, "unavailable"))

    patch.setattr(Node, "_question", question)


def _does_not_wait_for_those_who_pull(patch: Patch) -> None:
    patch.setattr(LayoutLeader, "unmoved", lambda self: [])


def _goes_by_a_layout_before_it_is_durable(patch: Patch) -> None:
    def adopt(self: LayoutState, layout: Layout) -> None:
        if layout.epoch > self._node.epoch:
            place = Placement(layout)
            self._switch_to(place, 0, self._was_owner or self.serves or self._is_named(place), self._past)

    patch.setattr(LayoutState, "adopt", adopt)
    patch.setattr(layout_state, "check_founding", lambda journal, first: None)  # it would refuse to start


def convicted(seeds: range, replication: int = 3, **run: Any) -> int | None:
    """The first seed that shows a violation."""
    for seed in seeds:
        voyage = MembershipRun(seed, replication=replication)
        try:
            voyage.run(**run)
        except AssertionError:
            continue  # a run that does not end is no wrong answer
        if voyage.lost or not all(clients.is_linearizable() for clients in voyage.clients):
            return seed
    return None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("break_it", "first_seed", "run"),
    [
        (_serves_whatever_it_has_forgotten, 6, {"wipes": 0.1}),
        (_skips_the_registers, 6, {}),
        (_skips_the_data, 2, {}),
        (_asks_only_the_new_owners, 5, {"replication": 1}),
        (_answers_whatever_the_epoch, 10, {"replication": 1}),
        (_does_not_wait_for_those_who_pull, 11, {}),
        (_goes_by_a_layout_before_it_is_durable, 27, {"blackouts": 0.1}),
    ],
)
def test_broken_ownership_is_found(
    break_it: Callable[[Patch], None], first_seed: int, run: dict[str, Any], monkeypatch: Patch
) -> None:
    """Seeds before the first one find nothing."""
    break_it(monkeypatch)
    assert convicted(range(first_seed, first_seed + 150), **run) is not None


def loses_what_was_acknowledged() -> bool:
    """Of three nodes one starts late, another loses its disk, and the third, which alone has the data and the
    registration, is stopped."""
    cluster = RandomDriver(1, nodes=3, loss=0.0, duplicates=0.0)
    cluster.stop("n3")
    pass_time(cluster)
    wrote = any(isinstance(cluster.call("n1", Put("k", b"v", "linearizable")), Done) for _ in range(9))
    pass_time(cluster)
    cluster.stop("n2")
    cluster.wipe("n1")
    cluster.restart("n3")
    pass_time(cluster)
    found = cluster.call("n3", Get("k", "linearizable"))
    return wrote and isinstance(found, Found) and found.value is None


def pass_time(cluster: RandomDriver) -> None:
    end = cluster.now + 3_000_000_000
    while cluster.now < end and cluster.advance():
        pass


def test_witness_count_with_node_itself(monkeypatch: Patch) -> None:
    """So a majority of all nodes, itself included, is not enough."""
    assert not loses_what_was_acknowledged()
    monkeypatch.setattr(registration, "witnesses", lambda nodes: nodes // 2)
    assert loses_what_was_acknowledged()
