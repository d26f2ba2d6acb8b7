"""A node refuses its clients while another cluster has the place of one of its owners."""

from stormcellar.store.client.jsonform import not_serving_reason
from stormcellar.store.core.machine import Introduced
from stormcellar.store.core.messages import Done, Identity, Put
from tests.support.releases import ScriptedHosts

WRITE = Put("k", b"v", "linearizable")


def settled(nodes):
    cluster = ScriptedHosts(nodes)
    cluster.run_for(5)
    return cluster


def call_as_stranger(cluster, name, address, times=3):
    for _ in range(times):
        cluster.step("n1", Introduced(name, Identity(77, address, 3, cluster_id=77, kin=(77, 79))))
        cluster.run_for(1.1)


def acknowledges(cluster):
    is_healthy = not not_serving_reason(cluster.nodes["n1"].status())
    assert isinstance(cluster.call("n1", WRITE), Done) == is_healthy
    return is_healthy


def test_rival_stops_the_service():
    cluster = settled(3)
    cluster.stop("n3")
    call_as_stranger(cluster, "n3", "n3")
    assert not acknowledges(cluster)
    assert "different clusters" in cluster.call("n1", WRITE).text
    cluster.run_for(5)
    assert acknowledges(cluster)


def test_stranger_at_other_address():
    cluster = settled(3)
    cluster.stop("n3")
    call_as_stranger(cluster, "n3", "elsewhere")
    assert acknowledges(cluster)


def test_copy_announces_address_of_owner():
    cluster = settled(3)
    call_as_stranger(cluster, "n3", "n3")
    assert acknowledges(cluster)


def test_only_owner_is_called_persistently():
    cluster = settled(1)
    call_as_stranger(cluster, "n2", "n2", times=1)
    assert acknowledges(cluster)
    call_as_stranger(cluster, "n2", "n2", times=1)
    assert not acknowledges(cluster)
