"""Scans over all nodes, page by page, with absent nodes; and their cost."""

from __future__ import annotations

from functools import partial

import pytest

from stormcellar.store.core.data.record import RECORD_BYTES_MAX
from stormcellar.store.core.data.scan import _merged, _settled, preference_lists, replica_counts
from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import (
    Cell,
    Delete,
    Done,
    Failed,
    Fetched,
    Found,
    FoundCount,
    Increment,
    List,
    Listed,
    Put,
    Queried,
    Register,
    Response,
    Scan,
    Scanned,
)
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.ownership.ring import Ring
from tests.support.random_driver import RandomDriver, bucket_cluster
from tests.support.scripted_driver import ScriptedDriver

KEYS = [f"user/{number:03}" for number in range(60)]


@pytest.fixture
def cluster() -> RandomDriver:
    cluster = bucket_cluster()
    for number, key in enumerate(KEYS):
        cluster.call(cluster.names[number % 5], Put(key, key.encode(), "all"))
    cluster.call("n1", Put("other", b"1", "all"))
    return cluster


def pages(cluster: RandomDriver, prefix: str, limit: int, level: str, node: str = "n1") -> list[Scanned]:
    found: list[Scanned] = []
    after = ""
    while True:
        page = cluster.call(node, Scan(prefix, after, limit, level))
        assert isinstance(page, Scanned), page
        found.append(page)
        if not page.more:
            return found
        after = page.items[-1][0]


def keys_of(found: list[Scanned]) -> list[str]:
    return [key for page in found for key, _ in page.items]


@pytest.mark.parametrize("level", ["one", "quorum", "all", "quorum,sloppy"])
@pytest.mark.parametrize("limit", [1, 7, 60, 1000])
def test_scan_pages_cover_all_keys(cluster: RandomDriver, level: str, limit: int) -> None:
    found = pages(cluster, "user/", limit, level)
    assert keys_of(found) == KEYS
    assert all(len(page.items) <= limit for page in found)
    assert all(isinstance(answer, Found) and answer.value == key.encode() for key, answer in found[0].items)


def test_scan_without_deleted_keys(cluster: RandomDriver) -> None:
    for key in KEYS[:50]:
        cluster.call("n2", Delete(key, "all"))
    found = pages(cluster, "user/", 4, "quorum")
    assert keys_of(found) == KEYS[50:]
    assert [len(page.items) for page in found[:-1]] == [4, 4]
    assert keys_of(pages(cluster, "nothing/", 4, "quorum")) == []


def test_scan_reports_cost(cluster: RandomDriver) -> None:
    page = cluster.call("n1", Scan("user/", "", 10, "quorum"))
    assert isinstance(page, Scanned)
    assert page.more
    assert page.cost["nodes_asked"] == 4  # each range has two of its three replicas among these
    assert page.cost["keys_examined"] >= 10
    assert page.cost["messages"] == 4
    assert page.cost["bytes"] > 10 * 2 * len("user/000")


def test_scan_of_linearizable_keys(cluster: RandomDriver) -> None:
    for key in KEYS[:5]:
        cluster.call("n1", Put(key, b"register", "linearizable"))
    cluster.call("n1", Delete(KEYS[0], "linearizable"))
    for node in cluster.nodes.values():
        held = cluster.disks[node.name].get("p/" + KEYS[1])
        if held is not None:
            cluster.disks[node.name]["p/\x00layout/2"] = held
    found = pages(cluster, "", 3, "linearizable")
    assert keys_of(found) == KEYS[1:5]
    assert found[0].items[0][1] == Found(found[0].items[0][1].id, b"register")
    assert found[0].cost["messages"] >= 4


@pytest.mark.parametrize("level", ["quorum", "linearizable"])
def test_scan_between_deleted_keys(level: str) -> None:
    cluster = bucket_cluster(nodes=3)
    for number in range(60):
        cluster.call("n1", Put(f"k{number:02}", b"v", level))
    deleted = [f"k{number:02}" for number in range(60) if number < 10 or 20 <= number < 25]
    for key in deleted:
        cluster.call("n1", Delete(key, level))
    found = pages(cluster, "k", 20, level)
    assert keys_of(found) == [f"k{number:02}" for number in range(60) if f"k{number:02}" not in deleted]


@pytest.mark.parametrize("level", ["linearizable", "quorum", "one"])
def test_scan_reads_no_deleted_keys(level: str) -> None:
    cluster = bucket_cluster(nodes=3)
    for number in range(300):
        cluster.call("n1", Put(f"lock/{number:03}", b"mine", level))
        cluster.call("n1", Delete(f"lock/{number:03}", level))
    cluster.call("n1", Put("lock/999", b"mine", level))
    cluster.run_for()
    (page,) = pages(cluster, "lock/", 10, level)
    assert [key for key, _ in page.items] == ["lock/999"]
    assert page.cost["messages"] <= 4 * 3 + 3


def test_scan_ends_among_deleted_keys() -> None:
    """So repeated scans make progress, however many there are."""
    cluster = ScriptedDriver(3)
    for number in range(20):
        cluster.call("n1", Put(f"k{number:02}", b"v", "linearizable"))
        cluster.call("n1", Delete(f"k{number:02}", "linearizable"))
    cluster.is_lost = lambda source, peer, message: isinstance(message, List) and message.after == "k04"
    page = cluster.call("n1", Scan("", "", 5, "linearizable", True))
    assert isinstance(page, Scanned)
    assert (page.items, page.more, page.through) == ((), True, "k04")
    assert isinstance(cluster.call("n1", Scan("", "", 5, "linearizable")), Failed)  # an earlier client
    assert isinstance(cluster.call("n1", Scan("", "k04", 5, "linearizable", True)), Failed)
    cluster.is_lost = lambda source, peer, message: False
    page = cluster.call("n1", Scan("", page.through, 5, "linearizable", True))
    assert isinstance(page, Scanned)
    assert (page.items, page.more, page.through) == ((), False, "")


@pytest.mark.parametrize("level", ["linearizable", "quorum"])
@pytest.mark.parametrize("away", ["n1", "n2", "n3"])
def test_scan_where_one_replica_missed_changes(away: str, level: str) -> None:
    """A replica that missed a deletion or a later write does not decide alone."""
    cluster = bucket_cluster(nodes=3)
    node = "n2" if away == "n1" else "n1"
    cluster.call(node, Put("deleted", b"old", level))
    cluster.call(node, Put("again", b"old", level))
    cluster.call(node, Delete("again", level))
    cluster.run_for()
    cluster.isolate(away)
    cluster.call(node, Delete("deleted", level))
    cluster.call(node, Put("again", b"new", level))
    cluster.call(node, Put("fresh", b"new", level))
    cluster.run_for()
    cluster.heal()
    for asked in cluster.names:
        assert keys_of(pages(cluster, "", 10, level, asked)) == ["again", "fresh"]


@pytest.mark.parametrize("level", ["linearizable", "quorum"])
def test_scan_takes_late_lists(level: str) -> None:
    """Busy replicas need longer for a list than any single attempt waits."""
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"v", level))
    held, answers = [], []

    def hold(source, peer, message):
        if isinstance(message, Listed) and source != peer:
            held.append((source, message))
            return True
        return False

    cluster.is_lost = hold
    cluster.ask("n1", Scan("", "", 5, level), answers.append, timeout_ms=30_000)
    cluster.run_for(6)
    source, first = held[0]
    cluster.step("n1", FromPeer(source, first))
    cluster.run_until(lambda: bool(answers))

    (page,) = answers
    assert isinstance(page, Scanned)
    assert [key for key, _ in page.items] == ["k"]


@pytest.mark.parametrize("away", ["n1", "n2", "n3"])
def test_scan_waits_for_more_lists(away: str) -> None:
    cluster = bucket_cluster(nodes=3)
    node = "n2" if away == "n1" else "n1"
    for number in range(100):
        cluster.call(node, Put(f"k{number:02}", b"old", "linearizable"))
    cluster.run_for()
    cluster.isolate(away)
    for number in range(100):
        cluster.call(node, Delete(f"k{number:02}", "linearizable"))
    cluster.run_for()
    cluster.heal()
    for asked in cluster.names:
        (page,) = pages(cluster, "k", 100, "linearizable", asked)
        assert page.items == ()
        assert page.cost["messages"] <= 3


@pytest.mark.parametrize("seed", range(20))
def test_scan_sees_completed_changes(seed: int) -> None:
    """While others are under way. Each key counts up, by one change at a time, so a value shows its age."""
    cluster = RandomDriver(seed, 4, loss=0.05)
    cluster.run_for(3)
    completed: dict[str, int] = {}
    scans = 0
    idle = [f"k{number}" for number in range(8)]

    def note(key: str, number: int, response: Response | None) -> None:
        if isinstance(response, Done):
            completed[key] = number
            idle.append(key)

    for number in range(1, 60):
        if idle:
            key = idle.pop(cluster.rng.randrange(len(idle)))
            change = Put(key, b"%d" % number, "linearizable")
            cluster.ask(cluster.rng.choice(cluster.names), change, partial(note, key, number))
        cluster.run_for(cluster.rng.random() / 50)
        before = dict(completed)
        page = cluster.call(cluster.rng.choice(cluster.names), Scan("", "", 100, "linearizable"))
        if isinstance(page, Scanned) and not page.more:
            scans += 1
            found = {key: int(held.value or b"0") for key, held in page.items if isinstance(held, Found)}
            assert all(found[key] >= number for key, number in before.items())
    assert (len(completed) > 4, scans > 40) == (True, True), (len(completed), scans)


def test_contents_settled_by_lists() -> None:
    place = Placement(first_layout(["n1", "n2", "n3"], 3))
    register = {number: Queried(0, (number, "n1"), Register(b"%d" % number, 0, ())) for number in (1, 2)}
    old, new = (Fetched(0, Cell((number, 0, "n1"), b"%d" % number)) for number in (1, 2))

    def settled(level: str, **heard: Fetched | Queried | None) -> object:
        """The value by the lists of these nodes. None: the key must be read alone."""
        contents = {node: {"k": answer} for node, answer in heard.items()}
        found = _settled(place, level, contents, "k")
        if isinstance(found, Queried):
            return None if found.state is None else found.state.value
        return None if found is None else found.record.value  # type: ignore[union-attr]

    assert settled("linearizable", n1=register[1], n2=register[1]) == b"1"
    assert settled("linearizable", n1=register[1], n2=register[2], n3=register[2]) == b"2"
    assert settled("linearizable", n1=register[1], n2=register[2]) is None
    assert settled("linearizable", n1=register[1], n2=None) is None
    assert settled("linearizable", n1=register[1]) is None
    assert settled("quorum", n1=old, n2=new) == b"2"
    assert settled("quorum", n1=old, n2=None) is None  # as from earlier releases, which send no contents
    assert settled("one", n1=old) == b"1"
    assert settled("all", n1=old, n2=new) is None


def test_scan_of_all_kinds(cluster: RandomDriver) -> None:
    cluster.call("n1", Increment("cnt/k", 5, "all"))
    page = cluster.call("n3", Scan("", "", 3, "quorum"))
    assert isinstance(page, Scanned)
    assert page.items[0] == ("cnt/k", FoundCount(page.id, 5))
    assert [key for key, _ in page.items] == ["cnt/k", "other", KEYS[0]]


def test_scan_with_missing_nodes(cluster: RandomDriver) -> None:
    cluster.isolate("n5")
    assert keys_of(pages(cluster, "user/", 1000, "quorum")) == KEYS
    cluster.isolate("n4", "n5")
    failed = cluster.call("n1", Scan("user/", "", 1000, "quorum"))
    assert isinstance(failed, Failed)
    assert failed.code == "unavailable"
    assert failed.text.startswith("3 of 5 nodes answered in time; ")
    assert keys_of(pages(cluster, "user/", 1000, "one")) == KEYS


def test_scan_of_large_values(cluster: RandomDriver) -> None:
    for number in range(6):
        cluster.call("n1", Put(f"large/{number}", bytes(800_000), "one"))
    cluster.run_for()
    found = pages(cluster, "large/", 100, "quorum")
    assert [len(page.items) for page in found] == [2, 2, 2]


def test_merged_lists_end_at_shortest() -> None:
    heard = {
        "n1": Listed(1, ("a", "c", "e"), True, 4),
        "n2": Listed(1, ("b", "c"), False, 2),
        "n3": Listed(1, ("d", "f"), False, 2),
    }
    assert _merged(heard, 10) == (["a", "b", "c", "d", "e"], True)
    assert _merged(heard, 2) == (["a", "b"], True)
    assert _merged({"n2": heard["n2"]}, 2) == (["b", "c"], False)


def test_replica_counts_of_prefix(cluster: RandomDriver) -> None:
    place = cluster.nodes["n1"].placement
    assert replica_counts(place, "two/k") == [2]
    assert replica_counts(place, "user/") == [3]
    assert replica_counts(place, "t") == [2, 3]


def test_preference_lists_of_ring() -> None:
    ring = Ring(["n1", "n2", "n3", "n4", "n5"], 64)
    lists = preference_lists(ring, 3)
    assert len(lists) == len(set(lists)) == 10
    assert all(tuple(sorted(ring.preference(f"k{number}", 3))) in lists for number in range(500))


def test_multi_get_of_largest_value(cluster: RandomDriver) -> None:
    assert RECORD_BYTES_MAX == 2 * 1_048_576
    for number in range(2):
        cluster.call("n1", Put(f"large/{number}", bytes(1_048_576), "one"))
    cluster.run_for()
    assert [len(page.items) for page in pages(cluster, "large/", 100, "one")] == [1, 1]
