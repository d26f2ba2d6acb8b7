"""The check of the replicas, with a correct store and with broken ones."""

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.bundled_store.sim.disk import SimDisk
from stormcellar.harness.core.plan.plan import node_names
from stormcellar.store.core.ownership.transfer import Transfer
from stormcellar.store.core.repair.antientropy import AntiEntropy
from tests.support.simulated_runs import verdicts

pytestmark = pytest.mark.slow

OUTAGE = {"workload": "kv", "faults": ("kill:one",), "time_limit_s": 8.0}


@pytest.mark.parametrize("level", ["linearizable", "quorum"])
def test_returned_node_catches_up(level):
    found = verdicts(**OUTAGE, level=level, set=("hints=false",))
    assert found["run"].status is Status.VALID
    assert found["replicas"].details["keys"] > 0


@pytest.mark.parametrize("key", ["v/preloaded1", "p/preloaded2"])
def test_hash_trees_are_not_trusted(key, monkeypatch):
    """One disk never keeps a key, although its node believes that it has."""
    keep = SimDisk._keep

    def forgetful(disk, effects):
        keep(disk, [effect for effect in effects if (disk._name, effect.key) != ("n3", key)])

    monkeypatch.setattr(SimDisk, "_keep", forgetful)
    found = verdicts(preload_keys=2)
    assert str(found["run"].cause) == "replicas: not repaired"
    assert found["replicas"].summary.endswith(f"{key[2:]!r}, n1 and n2 have a value, but n3 has no value")


def test_final_reads_hide_nothing(monkeypatch):
    monkeypatch.setattr(AntiEntropy, "start", lambda self: None)
    assert str(verdicts(**OUTAGE | {"workload": "register"})["run"].cause) == "replicas: not repaired"


def test_disabled_repair_is_counted():
    verdict = verdicts(**OUTAGE | {"workload": "register"}, set=("compare=false",))["replicas"]
    assert verdict.status is Status.VALID
    assert verdict.details["excused"] > 0


@pytest.mark.parametrize("kind", ["join", "leave", "wipe"])
def test_endless_change_is_invalid(kind, monkeypatch):
    monkeypatch.setattr(Transfer, "_has_enough", lambda self, old: False)
    monkeypatch.setattr(Transfer, "_pull", lambda self, peer, question: None)
    verdict = verdicts(faults=(f"membership:{kind}",), nodes=node_names(4), rate=5.0)["replicas"]
    assert (verdict.status, verdict.kinds) == (Status.INVALID, ("unfinished change",))


def test_slow_join_is_awaited():
    slow = ("transfer_per_second=2", "page_max=8")
    found = verdicts(faults=("membership:join",), preload_keys=100, set=slow, rate=5.0)
    assert found["run"].status is Status.VALID
    assert found["replicas"].details["waited_s"] > 60


def test_silent_node_is_unknown(monkeypatch):
    peek = SimCluster.peek
    monkeypatch.setattr(
        SimCluster, "peek", lambda self, node, body: None if node == "n2" else peek(self, node, body)
    )
    verdict = verdicts()["replicas"]
    assert (verdict.status, verdict.details["silent"]) == (Status.UNKNOWN, ("n2",))


@pytest.mark.parametrize(("reads", "cause"), [(8, "None"), (64, "event-loop: blocked")])
def test_long_read_blocks_event_loop(reads, cause, monkeypatch):
    """A node reads a large value many times over, whenever it needs it once."""
    get = SimDisk.get
    monkeypatch.setattr(SimDisk, "get", lambda disk, key: [get(disk, key) for _ in range(reads)][-1])
    assert str(verdicts(workload="incr", preload_keys=1, value_size=1 << 20)["run"].cause) == cause


@pytest.mark.real
def test_real_node_is_rebuilt():
    data = {"preload_keys": 60, "value_size": 100_000, "op_timeout_s": 10.0}
    found = verdicts(cluster="local", faults=("membership:wipe",), **data)
    assert found["replicas"].status is found["preloaded"].status is Status.VALID
    assert found["replicas"].details["keys"] >= 60
