"""Counters, siblings, sets and maps in the simulator, with node and membership faults: acknowledged edits
apply exactly once, definite failures never, and all copies become equal."""

from __future__ import annotations

import pytest

from tests.support.storm import Storm


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 6, 7])
def test_collections_under_node_faults(seed: int) -> None:
    storm = Storm(seed, membership=False)
    assert not storm.wrong()
    assert {change.ended for change in storm.changes} == {"ok", "fail", "info"}
    assert (storm.faults["cut"] and storm.faults["kill"]) or storm.faults["pause"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 2, 24, 27])
def test_collections_under_membership_changes(seed: int) -> None:
    storm = Storm(seed, membership=True)
    assert not storm.wrong()
    assert sum([storm.faults[kind] for kind in ("join", "leave", "replace", "wipe")]) >= 2
