"""`harness demo pacelc`: its claims, and the figures by region."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.commands.demos import pacelc
from stormcellar.harness.commands.demos.base import Conditions, DemoError
from stormcellar.harness.commands.demos.pacelc import CLIENTS, MS, REGIONS, round_trip_ms, seats_of, wait_ms
from stormcellar.harness.commands.demos.table import Row
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, LateMs
from stormcellar.harness.core.records.run_dir import LATEST, ROOT, find_run_dir
from tests.harness.commands.demos.demo_runs import SEED, run_of


def test_round_trips_are_symmetric() -> None:
    assert all(round_trip_ms(a, b) == round_trip_ms(b, a) for a in REGIONS for b in REGIONS)


@pytest.mark.parametrize(
    ("homes", "replies", "expected"),
    [
        (REGIONS, 1, [0, 0, 0]),
        (REGIONS, 2, [90, 90, 200]),
        (REGIONS, 3, [260, 200, 260]),
        (("eu", "eu", "us"), 2, [0, 90, 290]),
        (("eu", "eu", "eu"), 2, [0, 90, 260]),
    ],
)
def test_wait_for_distant_replicas(homes: tuple[str, ...], replies: int, expected: list[int]) -> None:
    assert [wait_ms(region, homes, replies) for region in REGIONS] == expected


def test_clients_use_nearest_nodes_evenly() -> None:
    seats = seats_of(("eu", "eu", "us"))
    at = {
        region: {thread % 3 for thread, seat in seats.items() if seat.region == region} for region in REGIONS
    }
    assert at == {"eu": {0, 1}, "us": {2}, "ap": {2}}
    assert sorted(seat.client for seat in seats.values()) == list(range(len(REGIONS) * CLIENTS))
    assert {seat.delay_ns for seat in seats.values() if seat.region == "ap"} == {100 * MS}
    assert sorted(seats_of(("eu", "eu", "eu"))) == list(range(9))


def asked(f: str, value: int | None, began_ms: int, ended_ms: int, thread: int, ok: bool = True) -> list[Op]:
    """The events of one operation of a client thread."""
    wanted = value if f == "write" else None
    return [
        Op(process=thread, time=began_ms * MS, type="invoke", f=f, key="k0", value=wanted),
        Op(process=thread, time=ended_ms * MS, type="ok" if ok else "info", f=f, key="k0", value=value),
    ]


def figures(history: list[Op]) -> dict[str, Row]:
    """Figures by region for a history, with all replicas in eu."""
    seats = seats_of(("eu", "eu", "eu"))
    thread = {region: next(t for t, seat in seats.items() if seat.region == region) for region in REGIONS}
    elsewhere = [
        op
        for region in REGIONS
        for op in (
            *asked("write", 99, 10_000, 10_001, thread[region]),
            *asked("read", 99, 20_000, 20_001, thread[region]),
        )
    ]
    ops = sorted([*history, *elsewhere], key=lambda op: op.time)
    run = run_of(ops, concurrency=len(seats))
    return {row["region"]: row for row in pacelc.measure({"placement": "all in eu", "level": "one"}, run)}


def test_read_is_stale_after_newer_acknowledgement() -> None:
    history = [*asked("write", 1, 100, 110, 0), *asked("write", 2, 200, 210, 0)]
    fresh = [*asked("read", 1, 209, 215, 1), *asked("read", 2, 220, 221, 2)]
    assert figures([*history, *fresh])["eu"]["stale"] == 0
    row = figures([*history, *asked("read", None, 250, 251, 1)])["eu"]
    assert (row["stale"], row["oldest_ms"]) == (1, 140.0)


def test_unacknowledged_write_makes_no_stale_read() -> None:
    history = [*asked("write", 1, 100, 110, 0), *asked("write", 2, 200, 210, 0, ok=False)]
    row = figures([*history, *asked("read", 1, 250, 251, 1)])["eu"]
    assert (row["stale"], row["refused"]) == (0, 1)


def test_client_delay_is_added_both_ways() -> None:
    ap = next(thread for thread, seat in seats_of(("eu", "eu", "eu")).items() if seat.region == "ap")
    history = [*asked("write", 1, 1000, 1010, ap), *asked("read", None, 1100, 1110, 0)]
    rows = figures(history)
    assert (rows["ap"]["write_p50"], rows["ap"]["write_p99"]) == (260 + 1, 260 + 10)
    assert rows["eu"]["stale"] == 0, "its acknowledgement was still on its way to ap"
    later = [*asked("write", 1, 1000, 1010, ap), *asked("read", None, 1150, 1160, 0)]
    assert figures(later)["eu"]["oldest_ms"] == 1150 - 1010 - 130


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wrong", "sentence"),
    [
        (
            ClusterError("n1: the kernel has no netem"),
            "cannot delay messages between nodes: n1: the kernel has no netem",
        ),
        (
            Evidence(False, "ways: n1->n2 0.3 ms"),
            "wrong delays between nodes: ways: n1->n2 0.3",
        ),
    ],
)
def test_demo_fails_without_delays(
    wrong: ClusterError | Evidence, sentence: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    async def set_apart(self: SimCluster, late_ms: LateMs) -> Evidence:
        if isinstance(wrong, ClusterError):
            raise wrong
        return wrong

    monkeypatch.setattr(SimCluster, "set_apart", set_apart)
    with pytest.raises(DemoError, match=f"^{sentence}"):
        pacelc.DEMO.rows(Conditions(SEED), pacelc.DEMO.parts[:1])
    assert json.loads(find_run_dir(ROOT, LATEST).results.read_text())["status"] == "vacuous"


@pytest.mark.real
def test_level_one_on_delayed_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    rows = pacelc.DEMO.rows(Conditions(SEED, cluster="local"), pacelc.DEMO.parts[:1])
    assert sum(row["stale"] for row in rows) > 0
    assert all(row["read_p50"] < 90 for row in rows)
