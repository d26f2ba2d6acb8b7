"""Reads and writes with outdated or absent replicas, or replicas with another layout."""

from __future__ import annotations

import pytest

from stormcellar.levels import Level, parse_level
from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import (
    Body,
    Cell,
    Count,
    Done,
    Failed,
    Found,
    FoundCount,
    FoundSiblings,
    Get,
    Increment,
    Layout,
    Put,
    Stale,
    Store,
    Stored,
    Update,
    Updated,
)
from stormcellar.store.core.ownership.layout import Placement
from tests.support.random_driver import EPOCH, RandomDriver, bucket_cluster

MS = 1_000_000


@pytest.fixture
def cluster() -> RandomDriver:
    return bucket_cluster()


def values_kept(cluster: RandomDriver, key: str) -> list[bytes | None]:
    cells = [cluster.record(node, key) for node in cluster.replicas(key)]
    return [cell.value if isinstance(cell, Cell) else None for cell in cells]


def test_read_repair_of_outdated_replicas(cluster: RandomDriver) -> None:
    a, b, c = cluster.replicas("k")
    cluster.isolate(c)
    cluster.call(a, Put("k", b"new", "quorum"))
    cluster.run_for()
    cluster.heal()
    drop_hints(cluster)
    assert values_kept(cluster, "k") == [b"new", b"new", None]
    assert cluster.call(b, Get("k", "one")) == Found(cluster.last_request, b"new")
    cluster.run_for()
    assert values_kept(cluster, "k") == [b"new", b"new", b"new"]
    assert cluster.nodes[b].counters["event_read-repair"] == 1
    cluster.call(b, Get("k", "all"))
    cluster.run_for()
    assert cluster.nodes[b].counters["event_read-repair"] == 1


def test_read_repair_sends_no_tombstone(cluster: RandomDriver) -> None:
    a, b, c = cluster.replicas("k")
    cluster.nodes[a]._replica.merge_in("k", Cell((1, 0, "n1"), None))
    cluster.run_for()
    assert cluster.call(b, Get("k", "all")) == Found(cluster.last_request, None)
    cluster.run_for()
    assert cluster.record(b, "k") is cluster.record(c, "k") is None


def test_write_leaves_hint_for_silent_replica(cluster: RandomDriver) -> None:
    a, b, c = cluster.replicas("k")
    cluster.isolate(c)
    assert isinstance(cluster.call(a, Put("k", b"v", "quorum")), Done)
    cluster.run_for()
    hint = cluster.nodes[a].hints.held("k")
    assert isinstance(hint, Cell)
    assert hint.value == b"v"
    assert cluster.nodes[b].hints.held("k") is None


def test_strict_write_counts_replicas_only(cluster: RandomDriver) -> None:
    """Only one replica is on the side of the two other nodes."""
    a, b, c = cluster.replicas("k")
    cluster.isolate(b, c)
    failed = cluster.call(a, Put("k", b"v", "quorum"))
    assert isinstance(failed, Failed)
    assert failed.code == "timeout"
    assert isinstance(cluster.call(a, Get("k", "quorum")), Failed)


@pytest.mark.parametrize("level", ["quorum,sloppy", "one,sloppy", "r=1,w=3,sloppy", "all,sloppy"])
def test_sloppy_write_in_minority(cluster: RandomDriver, level: str) -> None:
    """The three nodes on its side are one replica and two fallback nodes."""
    a, b, c = cluster.replicas("k")
    cluster.isolate(b, c)
    for node in (a, *cluster.others("k")):
        assert isinstance(cluster.call(node, Put("k", node.encode(), level)), Done)
        assert cluster.call(node, Get("k", level)) == Found(cluster.last_request, node.encode())
    cluster.run_for()
    cluster.heal()
    last = cluster.others("k")[-1].encode()
    hinted = [cluster.nodes[node].hints.held("k") for node in cluster.others("k")]
    assert any(isinstance(cell, Cell) and cell.value == last for cell in hinted)


def test_sloppy_write_skips_dead_replicas(cluster: RandomDriver) -> None:
    a, b, c = cluster.replicas("k")
    cluster.isolate(b, c)
    cluster.believe_dead(b, c)
    before = cluster.now
    assert isinstance(cluster.call(a, Put("k", b"v", "quorum,sloppy")), Done)
    assert cluster.call(a, Get("k", "quorum,sloppy")) == Found(cluster.last_request, b"v")
    assert cluster.now - before < 90 * MS


def test_sloppy_write_without_replicas(
    cluster: RandomDriver,
) -> None:
    cluster.isolate(*cluster.replicas("k"))
    stranger = cluster.others("k")[0]
    assert isinstance(cluster.call(stranger, Put("k", b"v", "quorum,sloppy")), Done)
    assert cluster.call(stranger, Get("k", "quorum,sloppy")) == Found(cluster.last_request, b"v")
    assert isinstance(cluster.call(stranger, Put("k", b"w", "one")), Failed)


def test_read_finds_data_of_fallbacks(
    cluster: RandomDriver,
) -> None:
    a, b, c = cluster.replicas("k")
    cluster.isolate(a, b, c)
    stranger = cluster.others("k")[0]
    assert isinstance(cluster.call(stranger, Put("k", b"v", "quorum,sloppy")), Done)
    cluster.heal()
    cluster.believe_dead(a, b)
    assert cluster.call(c, Get("k", "r=3,sloppy")) == Found(cluster.last_request, b"v")


def test_sloppy_edit_needs_replica(cluster: RandomDriver) -> None:
    a, b, c = cluster.replicas("cnt/k")
    cluster.isolate(b, c)
    assert isinstance(cluster.call(cluster.others("cnt/k")[0], Increment("cnt/k", 3, "all,sloppy")), Done)
    assert cluster.call(a, Get("cnt/k", "all,sloppy")) == FoundCount(cluster.last_request, 3)
    cluster.isolate(a, b, c)
    refused = cluster.call(cluster.others("cnt/k")[0], Increment("cnt/k", 3, "one,sloppy"))
    assert isinstance(refused, Failed)
    assert refused.code in ("unavailable", "timeout")


def moved_on(cluster: RandomDriver, *names: str) -> None:
    """Gives these nodes the next layout, which changes nothing."""
    layout = cluster.nodes["n1"].placement.layout
    for name in names:
        epochs = cluster.nodes[name]._layout_state
        cluster.nodes[name].placement = Placement(
            Layout(2, layout.owners, layout.replication, layout.vnodes, layout.voters, None, layout.buckets)
        )
        epochs.serves = True
        epochs.observe_epoch = lambda peer, epoch: None  # type: ignore[method-assign]


@pytest.mark.parametrize(
    "body", [Put("k", b"v", "all"), Get("k", "all"), Increment("cnt/k", 1, "all"), Put("sib/k", b"v", "all")]
)
def test_request_when_epoch_changes(cluster: RandomDriver, body: Body) -> None:
    """The coordinator has an old layout at first, and gets the new one during its attempts."""
    cluster.call("n1", Increment("cnt/k", 1, "all"))
    cluster.run_for()
    moved_on(cluster, "n2", "n3", "n4", "n5")
    answers: list[object] = []
    cluster.ask("n1", body, answers.append)
    for _ in range(15):
        cluster.advance()
    assert not answers
    moved_on(cluster, "n1")
    while not answers:
        assert cluster.advance()
    assert not isinstance(answers[0], Failed)


@pytest.mark.parametrize("body", [Put("k", b"v", "quorum"), Increment("cnt/k", 1, "quorum")])
def test_write_while_keys_move(cluster: RandomDriver, body: Body) -> None:
    """The old owners are n1, n2, n3; the next ones n3, n4, n5."""
    layout = cluster.nodes["n1"].placement.layout
    for node in cluster.nodes.values():
        old, new = layout.owners[:3], layout.owners[2:]
        node.placement = Placement(Layout(2, old, 3, layout.vnodes, layout.voters, new, layout.buckets))
        node._layout_state.serves = True
    cluster.isolate("n4", "n5")
    failed = cluster.call("n1", body)
    assert isinstance(failed, Failed)
    assert failed.code == "timeout"
    cluster.isolate("n5")
    assert isinstance(cluster.call("n1", body), Done)


def test_request_without_agreeing_layout(cluster: RandomDriver) -> None:
    moved_on(cluster, "n2", "n3", "n4", "n5")
    cluster.nodes["n1"]._layout_state.observe_epoch = lambda peer, epoch: None  # type: ignore[method-assign]
    read, write = cluster.call("n1", Get("k", "all")), cluster.call("n1", Put("k", b"v", "all"))
    assert isinstance(read, Failed)
    assert isinstance(write, Failed)
    assert (read.code, write.code) == ("unavailable", "timeout")


def test_write_of_wrong_kind(cluster: RandomDriver) -> None:
    count = Count((("a", 1, 0),))
    for node in cluster.replicas("k"):
        cluster.nodes[node]._replica.merge_in("k", count)
    cluster.run_for()
    refused = cluster.call("n1", Put("k", b"v", "one"))
    assert isinstance(refused, Failed)
    assert refused.code == "bad-request"
    cluster.run_for()
    assert cluster.record(cluster.replicas("k")[0], "k") == count


def test_write_over_tombstone_of_other_kind(cluster: RandomDriver) -> None:
    for node in cluster.replicas("sib/k"):
        cluster.nodes[node]._replica.merge_in("sib/k", Cell((1, 0, "n1"), None))
    cluster.run_for()
    assert isinstance(cluster.call("n1", Put("sib/k", b"v", "quorum")), Done)
    found = cluster.call("n1", Get("sib/k", "quorum"))
    assert isinstance(found, FoundSiblings)
    assert found.values == (b"v",)


def test_write_when_replicas_decline(
    cluster: RandomDriver,
) -> None:
    a, b, c = cluster.replicas("k")
    for node in (a, b, c):
        cluster.nodes[node]._disk_full = True
    full = cluster.call("n1", Put("k", b"v", "quorum"))
    assert isinstance(full, Failed)
    assert full.code == "disk-full"
    cluster.nodes[a]._disk_full = False
    partly = cluster.call("n1", Put("k", b"v", "quorum"))
    assert isinstance(partly, Failed)
    assert partly.code == "timeout"
    assert "disk-full" in partly.text
    assert isinstance(cluster.call("n1", Put("k", b"v", "one")), Done)


def test_write_after_read_with_slow_clock(cluster: RandomDriver) -> None:
    """The coordinator returned a greater stamp than its clock has."""
    stranger = cluster.others("k")[0]
    cluster.clock_offsets = {name: EPOCH + (name != stranger) * 86_400_000 * MS for name in cluster.names}
    fast = cluster.replicas("k")[0]
    cluster.call(fast, Put("k", b"fast", "quorum"))
    assert cluster.call(stranger, Get("k", "quorum")) == Found(cluster.last_request, b"fast")
    assert isinstance(cluster.call(stranger, Put("k", b"slow", "quorum")), Done)
    assert cluster.call(fast, Get("k", "quorum")) == Found(cluster.last_request, b"slow")


def drop_hints(cluster: RandomDriver) -> None:
    for node in cluster.nodes.values():
        node.hints.keep = lambda *hint: True  # type: ignore[method-assign]
        node.hints.held = lambda key: None  # type: ignore[method-assign]


@pytest.mark.parametrize(
    ("spec", "level"),
    [
        ("one,sloppy", Level(1, 1, sloppy=True)),
        ("quorum,sloppy", Level(3, 3, sloppy=True)),
        ("all,sloppy", Level(5, 5, sloppy=True)),
        ("r=1,w=2,sloppy", Level(1, 2, sloppy=True)),
        ("w=2,sloppy", Level(3, 2, sloppy=True)),
    ],
)
def test_parse_sloppy_levels(spec: str, level: Level) -> None:
    assert parse_level(spec, 5) == level


def test_fallbacks_for_declining_replicas(cluster: RandomDriver) -> None:
    for node in cluster.replicas("k")[:2]:
        cluster.nodes[node]._disk_full = True
    assert isinstance(cluster.call("n1", Put("k", b"v", "all,sloppy")), Done)
    failed = cluster.call("n1", Put("k", b"v", "all"))
    assert isinstance(failed, Failed)
    assert failed.code == "timeout"


def test_write_before_replicas_serve(
    cluster: RandomDriver,
) -> None:
    """The client may try another node at once."""
    replicas = cluster.replicas("k")
    for node in replicas:
        cluster.nodes[node]._layout_state.serves = False
    doubles = []
    answers: list[object] = []
    cluster.ask(cluster.others("k")[0], Put("k", b"v", "one"), answers.append)
    while not answers:
        doubles += [entry for entry in cluster.messages if isinstance(entry[2].message, Store)]
        cluster.advance()
    (failed,) = answers
    assert isinstance(failed, Failed)
    assert failed.code == "unavailable"
    for node in replicas:
        cluster.nodes[node]._layout_state.serves = True
    for source, peer, send in doubles:
        cluster.step(peer, FromPeer(source, send.message))
    cluster.run_for()
    assert values_kept(cluster, "k") == [None, None, None]


def test_write_possibly_accepted_is_indefinite(cluster: RandomDriver) -> None:
    a, *rest = cluster.replicas("k")
    for node in rest:
        cluster.nodes[node]._layout_state.serves = False
    cluster.isolate(a)
    failed = cluster.call(cluster.others("k")[0], Put("k", b"v", "one"))
    assert isinstance(failed, Failed)
    assert failed.code == "timeout"


def test_write_with_lost_confirmations_is_indefinite(cluster: RandomDriver) -> None:
    """The replicas refuse its repetitions, as their layout has changed since."""
    cluster.is_lost = lambda source, peer, message: isinstance(message, Stored)
    answers: list[object] = []
    cluster.ask(cluster.others("k")[0], Put("k", b"v", "one"), answers.append)
    cluster.run_until(lambda: values_kept(cluster, "k") == [b"v"] * 3)
    for node in cluster.replicas("k"):
        cluster.nodes[node]._layout_state.serves = False
    cluster.run_until(lambda: bool(answers))
    (failed,) = answers
    assert isinstance(failed, Failed)
    assert failed.code == "timeout"


def test_write_waits_for_starting_replica(cluster: RandomDriver) -> None:
    replicas = cluster.replicas("k")
    for node in replicas:
        cluster.nodes[node]._layout_state.serves = False
    answers: list[object] = []
    cluster.ask(cluster.others("k")[0], Put("k", b"v", "all"), answers.append)
    cluster.run_for(0.05)
    assert not answers
    for node in replicas:
        cluster.nodes[node]._layout_state.serves = True
    cluster.run_for()
    assert isinstance(answers[0], Done)


def test_increment_after_stale_replica(
    cluster: RandomDriver,
) -> None:
    """Another edit of the coordinator may have ended the session meanwhile."""
    coordinator = cluster.others("cnt/k")[0]
    cluster.call(coordinator, Increment("cnt/k", 1, "all"))
    cluster.run_for()
    asked = None
    answers: list[object] = []
    cluster.ask(coordinator, Increment("cnt/k", 100, "all"), answers.append)
    while asked is None or not any(isinstance(entry[2].message, Updated) for entry in cluster.messages):
        asked = next((entry for entry in cluster.messages if isinstance(entry[2].message, Update)), asked)
        cluster.advance()
    cluster.messages = []  # the confirmation is lost
    _, replica, send = asked
    assert isinstance(send.message, Update)
    cluster.nodes[coordinator]._coordinator._sessions.clear()
    cluster.step(coordinator, FromPeer(replica, Stale(send.message.rid, 1)))
    cluster.run_for()
    assert len(answers) == 1
    assert cluster.call(replica, Get("cnt/k", "all")) == FoundCount(cluster.last_request, 101)
