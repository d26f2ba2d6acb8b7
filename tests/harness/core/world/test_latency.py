"""The evidence of delays between nodes."""

from __future__ import annotations

from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.core.world.latency import evidence, links


def test_links_with_delay() -> None:
    assert links({"a": {"b": 45.0, "c": 0.0}, "b": {}}) == {("a", "b"): 45.0}


def test_evidence_of_all_delays() -> None:
    owed = {("a", "b"): 45.0, ("b", "a"): 10.0}
    assert evidence(owed, {("a", "b"): 46.0, ("b", "a"): 10.2}, "ways") == Evidence(
        True, "ways: a->b 46.0 ms (of 45), b->a 10.2 ms (of 10)"
    )
    assert not evidence(owed, {("a", "b"): 46.0, ("b", "a"): 2.0}, "ways").took_effect


def test_evidence_without_traffic() -> None:
    told = evidence({("a", "b"): 45.0}, {("b", "a"): 50.0}, "rounds")
    assert told == Evidence(False, "rounds: a->b nothing came (of 45)")


def test_no_evidence_without_expected_delay() -> None:
    assert not evidence({}, {("a", "b"): 1.0}, "ways").took_effect
