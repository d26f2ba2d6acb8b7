"""With the largest values, no protocol reads much in one step, or has many bytes on their way."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import FromPeer, Send
from stormcellar.store.core.messages import VALUE_BYTES_MAX, Delete, Done, Fetch, Put, Query
from stormcellar.store.core.options import QUIET, SECOND
from stormcellar.store.net.wire import frame
from tests.support.random_driver import MemoryDisk
from tests.support.scripted_driver import ScriptedDriver

VALUE = bytes(VALUE_BYTES_MAX)
KEYS = [f"k{number}" for number in range(40)]
FEW_VALUES = 12 * VALUE_BYTES_MAX

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("level", ["linearizable", "quorum"])]


class Measured(ScriptedDriver):
    """Checks the bytes of each step and of all messages under way."""

    read_bytes = 0

    def step(self, name, event):
        before = self.read_bytes
        super().step(name, event)
        assert self.read_bytes - before <= FEW_VALUES
        assert sum([size_of(send.message) for *_, send in self.messages]) <= 2 * FEW_VALUES

    def carry_out(self, name, effect):
        if isinstance(effect, Send):
            frame(effect.message)
        super().carry_out(name, effect)

    def holds_its_keys(self, name):
        owned = [key for key in KEYS if name in self.newest().replicas(key)[0]]
        return self.nodes[name].status()["data"]["keys"] == len(owned)


@pytest.fixture
def cluster(level, monkeypatch):
    cluster = Measured(3, replace(QUIET, compare_nanos=SECOND, scrub_nanos=100_000 * SECOND))

    def get(disk, key):
        record = dict.get(disk, key)
        cluster.read_bytes += size_of(record)
        return record

    monkeypatch.setattr(MemoryDisk, "get", get)
    for key in KEYS:
        assert isinstance(cluster.call("n1", Put(key, VALUE, level, ttl_ms=10**9), 2_000), Done)
    cluster.run_for(1)
    return cluster


def test_idle_node_reads_no_values(cluster):
    cluster.crash("n1")
    cluster.run_for(5)
    before = cluster.read_bytes
    cluster.run_for(30)
    assert cluster.read_bytes - before < VALUE_BYTES_MAX


def test_join_departure_and_scrub(cluster):
    assert isinstance(cluster.join("n4", by="n1"), Done)
    cluster.run_for(5)
    assert all(map(cluster.holds_its_keys, cluster.names))
    assert isinstance(cluster.admin("n2", "leave", node="n1"), Done)
    cluster.run_for(5)
    assert all(map(cluster.holds_its_keys, cluster.names))
    assert isinstance(cluster.admin("n2", "scrub"), Done)


def test_missed_deletions_are_repaired(cluster, level):
    cluster.stop("n3")
    for key in KEYS:
        assert isinstance(cluster.call("n1", Delete(key, level)), Done)
    cluster.run_for(1)
    cluster.restart("n3")
    assert isinstance(cluster.admin("n1", "repair"), Done)
    assert cluster.nodes["n3"].status()["data"]["keys"] == 0


def test_repeated_question_gets_one_copy(cluster, level):
    question = Query(7, 1, KEYS[0], tuple(KEYS[1:])) if level == "linearizable" else Fetch(7, 1, KEYS[0])
    for wait, copies in ((0, 1), (SECOND // 4, 1), (SECOND, 2)):
        cluster.now += wait
        cluster.step("n1", FromPeer("n2", question))
        assert sum([getattr(send.message, "rid", 0) == 7 for *_, send in cluster.messages]) == copies


def test_rebuild_waits_for_slow_answers(cluster, level):
    """The wiped node refuses at once, whereas a large value takes its time."""
    arrive = cluster._arrive

    def slowly(source, peer, send):
        if size_of(send.message) >= VALUE_BYTES_MAX:
            end = cluster.now + SECOND // 20
            while min(cluster.timers)[0] < end:
                cluster._fire()
            cluster.now = end
        arrive(source, peer, send)

    cluster._arrive = slowly
    cluster.wipe("n2")
    cluster.run_until(lambda: cluster.placement("n2").joint)
    assert isinstance(cluster.call("n1", Put(KEYS[0], VALUE, level), 3_000), Done)
    cluster.run_until(lambda: "n2" in cluster.serving() and not cluster.newest().joint)
    assert cluster.holds_its_keys("n2")
