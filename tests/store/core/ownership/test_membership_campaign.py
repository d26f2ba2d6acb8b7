"""The random membership scenes find no violation, except in a store that lacks a rule."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.store.core import replica
from stormcellar.store.core.caspaxos import owners, read_state
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.quorum import _Write
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.ownership.rows import RegisterMove
from stormcellar.store.core.procedure import run_all
from stormcellar.store.core.repair.hints import Hints
from stormcellar.store.core.replica import Replica
from tests.campaign import membership
from tests.support.seeds import seeds


@pytest.mark.slow
def test_no_promise_broken_in_membership_scenes() -> None:
    assert [seed for seed in seeds(20) if membership(seed)] == []


def _registers_are_read_and_former_owners_believed(patch: pytest.MonkeyPatch) -> None:
    def read(self, old, keys):
        c = RequestContext(self._node, 0, self._node.now + SECOND)
        return run_all([read_state(c, key, owners(c, key)) for key in keys], SECOND)

    patch.setattr(RegisterMove, "_copy", lambda self, rows: (0, sorted(set().union(*rows.values()))))
    patch.setattr(RegisterMove, "_move_slowly", read)
    patch.setattr(Replica, "_is_leftover", lambda self, key, held: False)


def _leftovers_are_used_until_they_are_dropped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(replica, "written_since", lambda record, wall: record)


def _accept_old_writes(patch: pytest.MonkeyPatch) -> None:
    """The scenes have a short grace, so this further guard would hide a bug that takes long to show."""
    patch.setattr(replica, "is_too_old", lambda node, since_ms: False)


def _copies_on_lost_disks_are_counted(patch: pytest.MonkeyPatch) -> None:
    select_targets = _Write._select_targets

    def counts_them(self: Any) -> None:
        self._asked = False
        select_targets(self)

    patch.setattr(_Write, "_select_targets", counts_them)
    _accept_old_writes(patch)


def _hints_are_dated_by_their_own_node(patch: pytest.MonkeyPatch) -> None:
    def is_young(self: Any, kept: Any, agreed: int | None) -> bool:
        return bool(0 <= self._node.wall - kept.wall_ms * 1_000_000 < self._life)

    patch.setattr(Hints, "_is_young", is_young)
    _accept_old_writes(patch)


@pytest.mark.parametrize(
    ("break_it", "seed"),
    [
        (_registers_are_read_and_former_owners_believed, 1813),
        (_leftovers_are_used_until_they_are_dropped, 2171),
        (_copies_on_lost_disks_are_counted, 3538),
        (_hints_are_dated_by_their_own_node, 1132),
    ],
)
def test_broken_promise_found(break_it: Any, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    break_it(monkeypatch)
    assert membership(seed)
