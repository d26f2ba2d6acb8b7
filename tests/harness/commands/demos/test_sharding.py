"""`harness demo sharding`: its figures, compared with direct counts, and its claims."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.harness.commands.demos import sharding
from stormcellar.harness.commands.demos.base import Shown
from stormcellar.harness.commands.demos.sharding import HotKey, balance, claims, moved, scan_cost
from stormcellar.harness.commands.demos.table import Rows
from stormcellar.store.core.ownership.ring import Ring, position
from tests.harness.commands.demos.demo_runs import SEED

FAIR = {
    "moved": Rows([{"nodes": 3, "modulo": 0.75, "ring": 0.25, "fair": 0.25}]),
    "balance": Rows([{"vnodes": vnodes, "typical": 3.0 / vnodes} for vnodes in (1, 16, 64)]),
    "scans": Rows(
        [
            {
                "nodes": 12,
                "scan_nodes": 11,
                "scan_messages": 20,
                "scan_ms": 2.0,
                "get_messages": 5.6,
                "all_messages": 336,
                "all_ms": 126.0,
            }
        ]
    ),
    "hot_key": Rows(
        [
            {"strategy": "first", "busiest": 0.6, "looks_up": 0.8, "stale": 0, "oldest_ms": 0.0},
            {"strategy": "replicas", "busiest": 0.3, "looks_up": 0.8, "stale": 3, "oldest_ms": 2.0},
            {"strategy": "cached", "busiest": 0.1, "looks_up": 0.2, "stale": 40, "oldest_ms": 20.0},
        ]
    ),
}


@pytest.mark.slow
def test_every_claim_holds(shown_sharding: Shown) -> None:
    assert [claim for claim in shown_sharding.claims if not claim.holds] == []


@pytest.mark.slow
def test_seed_repeats_figures(shown_sharding: Shown) -> None:
    assert HotKey("cached", SEED).load() == shown_sharding.figures["hot_key"][-1]


@pytest.mark.slow
def test_moved_keys_have_new_owner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sharding, "KEYS", 2_000)
    found = moved(3)
    names = ["n1", "n2", "n3", "n4"]
    keys = [f"key{number}" for number in range(sharding.KEYS)]
    to_new = sum(Ring(names).preference(key, 1) == ("n4",) for key in keys)
    assert found["ring"] == to_new / len(keys), "what moves goes to the new node, and nowhere else"
    assert found["modulo"] == sum(position(key) % 3 != position(key) % 4 for key in keys) / len(keys)


def test_balance_matches_many_keys() -> None:
    names = [f"c0-{i}" for i in range(sharding.BALANCED_NODES)]
    ring = Ring(names, 4)
    counts = dict.fromkeys(names, 0)
    for number in range(50_000):
        counts[ring.preference(f"k{number}", 1)[0]] += 1
    counted = max(counts.values()) * len(names) / 50_000
    assert sharding.busiest(names, 4) == pytest.approx(counted, rel=0.05)
    assert balance(4)["typical"] <= balance(4)["worst"]


@pytest.mark.parametrize("seed", range(1, 5))
def test_scan_messages_exclude_gossip(seed: int) -> None:
    assert scan_cost(3, seed)["scan_messages"] == 2


@pytest.mark.slow
def test_hot_key_lookups_by_strategy(shown_sharding: Shown) -> None:
    first, replicas, cached = shown_sharding.figures["hot_key"]
    assert min(first["looks_up"], replicas["looks_up"]) > 0.75, "half of all reads, and some of the others"
    assert first["busiest"] > 0.5 > replicas["busiest"], "coordination is another matter"
    assert cached["looks_up"] == pytest.approx(replicas["looks_up"] * cached["from_store"], rel=0.4)


@pytest.mark.parametrize(
    ("part", "row", "change", "broken"),
    [
        ("moved", 0, {"ring": 0.5}, "the ring moves at most"),
        ("moved", 0, {"modulo": 0.4}, "hash mod n moves most keys"),
        ("balance", 1, {"typical": 3.5}, "more virtual nodes balance the load"),
        ("balance", 2, {"vnodes": 64, "typical": 1.6}, "more virtual nodes balance the load"),
        ("scans", 0, {"scan_nodes": 12, "scan_messages": 22}, "a scan contacts all nodes but one"),
        ("scans", 0, {"get_messages": 6.1}, "a scan contacts all nodes but one"),
        ("scans", 0, {"scan_messages": 22}, "a scan takes one request"),
        ("scans", 0, {"scan_ms": 130.0}, "a scan takes one request"),
        ("hot_key", 0, {"busiest": 0.2}, "reads from any replica relieve"),
        ("hot_key", 0, {"looks_up": 0.5}, "they do not reduce its lookups"),
        ("hot_key", 2, {"busiest": 0.3}, "a cache reduces both"),
        ("hot_key", 2, {"looks_up": 0.8}, "a cache reduces both"),
        ("hot_key", 2, {"stale": 3}, "a cache reduces both"),
        ("hot_key", 2, {"oldest_ms": 2.0}, "a cache reduces both"),
    ],
)
def test_claim_fails_with_its_figures(part: str, row: int, change: dict[str, Any], broken: str) -> None:
    assert all(claim.holds for claim in claims(**FAIR))
    rows = Rows(FAIR[part])
    rows[row] = rows[row] | change
    (failed,) = [claim.text for claim in claims(**{**FAIR, part: rows}) if not claim.holds]
    assert failed.startswith(broken)
