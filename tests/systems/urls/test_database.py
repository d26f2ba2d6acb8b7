"""What all protocols share, on servers that are plain objects."""

from __future__ import annotations

from dataclasses import dataclass, field
from unittest.mock import Mock

import pytest

from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.definitions.database.database import NotReady
from stormcellar.systems import Node, Refused, WrongSetting
from stormcellar.systems.urls import database
from stormcellar.systems.urls.connection import Connection, Role, Status
from stormcellar.systems.urls.url import admitting, parse_url

NODES = [Node(name, f"{name}.invalid", 1) for name in ("db1", "db2", "db3")]


@dataclass
class Server(Connection):
    identity: str
    role: Role = Role.FOLLOWER
    replicas: list[Server] = field(default_factory=list)
    rows: set[tuple[str, int]] = field(default_factory=set)

    def status(self):
        return Status(self.identity, self.role, "1.0")

    def count_members(self):
        return 1 + len(self.replicas)

    def hazards(self, writes):
        return []

    def add(self, key, element):
        if not self.role.takes_writes:
            raise Refused("read-only")
        for server in (self, *self.replicas):
            server.rows.add((key, element))
        return self.identity

    def read(self, key):
        return self.identity, [element for name, element in self.rows if name == key]

    def has(self, key, element):
        return (key, element) in self.rows

    def create(self):
        pass

    def drop(self, keys):
        for server in (self, *self.replicas):
            server.rows = {row for row in server.rows if row[0] not in keys}

    def close(self):
        pass


class BehindProxy(database.UrlDatabase):
    port = 1

    def check_url(self):
        self.hosts = {node.name: Server(f"server of {node.name}") for node in NODES}
        self.target, *followers = self.hosts.values()
        self.target.role, self.target.replicas = Role.LEADER, followers

    def connect(self, url, timeout_s):
        return self.target

    def connect_directly(self, node, timeout_s):
        return self.hosts[node.name]


@pytest.fixture
def cluster():
    with admitting(url := parse_url("etcd://proxy.invalid")):
        return BehindProxy(str(url), "stormcellar_0123abcd")


def client_of(cluster, node=NODES[0]):
    return cluster.client(cluster, node, NODES)


def test_examination_writes_nothing(cluster):
    assert cluster.examine(NODES) == "db1 leads, and the URL leads to db1"
    assert not cluster.target.rows


def test_clients_hang_up_once(cluster):
    client = client_of(cluster)
    client.add("set", 1)
    cluster.hang_up()
    cluster.target.close = Mock()
    client.add("set", 2)
    client.add("set", 3)
    assert cluster.target.close.call_count == 1


def test_missing_leader_is_asked_for(cluster):
    cluster.hosts["db1"].role = Role.FOLLOWER
    with pytest.raises(WrongSetting, match="name all of the cluster's hosts"):
        cluster.examine(NODES)


@pytest.mark.parametrize("role", [Role.LEADER, Role.ADRIFT, Role.PEER])
def test_broken_cluster_is_refused(cluster, role):
    cluster.hosts["db2"].role = role
    with pytest.raises(WrongSetting, match="not whole"):
        cluster.once(NODES)
    assert not cluster.target.rows


@pytest.mark.parametrize("listed", [NODES[:2], NODES[1:]])
def test_unlisted_member_is_refused(cluster, listed):
    cluster.hosts["db2"].replicas = cluster.target.replicas
    with pytest.raises(WrongSetting, match="3 members"):
        cluster.once(listed)


def test_backup_server_is_excused(cluster):
    cluster.outsiders = 1
    cluster.once(NODES[:2])


def test_url_of_follower_is_refused(cluster):
    cluster.target = cluster.hosts["db2"]
    with pytest.raises(WrongSetting, match="leads to db2, but db1 leads"):
        cluster.once(NODES)


def test_proxy_on_each_host_is_refused(cluster):
    cluster.hosts = dict.fromkeys(cluster.hosts, cluster.target)
    with pytest.raises(WrongSetting, match="--set port"):
        cluster.once(NODES)


def test_stranger_gets_no_write(cluster):
    cluster.target = Server("production", Role.LEADER)
    with pytest.raises(WrongSetting, match="none of the hosts"):
        cluster.once(NODES)
    with pytest.raises(NotSent):
        client_of(cluster).add("set", 1)
    assert not cluster.target.rows


def test_host_without_replication_is_refused(cluster, monkeypatch):
    monkeypatch.setattr(database, "REPLICATION_S", 0)
    cluster.target.replicas.pop()
    with pytest.raises(WrongSetting, match="not reached db3"):
        cluster.once(NODES)
    cluster.clean_up(NODES, "")
    assert not cluster.target.rows


def test_restarted_server_is_named(cluster):
    client = client_of(cluster, NODES[2])
    assert client.add("set", 1).via == "db1"
    cluster.target.identity = "restarted"
    assert client.add("set", 2).via == "db1"


def test_diverged_follower_is_unhealthy(cluster):
    cluster.once(NODES)
    cluster.target.replicas.pop()
    client_of(cluster).add("set", 1)
    assert cluster.healthy(NODES[1])
    with pytest.raises(NotReady):
        cluster.healthy(NODES[2])


def test_lost_writes_are_not_awaited(cluster):
    cluster.once(NODES)
    cluster.target.replicas = []
    client_of(cluster).add("set", 1)
    cluster.target.role, cluster.hosts["db2"].role = Role.FOLLOWER, Role.LEADER
    cluster.target.rows = set(cluster.hosts["db2"].rows)
    assert cluster.healthy(NODES[0])


def test_deposed_leader_is_unhealthy(cluster):
    cluster.once(NODES)
    assert cluster.healthy(NODES[0])
    cluster.hosts["db2"].role = Role.LEADER
    with pytest.raises(NotReady, match="db2"):
        cluster.healthy(NODES[0])


def test_second_leader_is_reached_and_cleaned(cluster):
    cluster.once(NODES)
    rival = cluster.target.replicas.pop()
    rival.role = Role.LEADER
    assert sorted(cluster.primaries(NODES)) == ["db1", "db3"]
    token = own_node_first.set(True)
    reader = client_of(cluster, NODES[2])
    own_node_first.reset(token)
    assert reader.add("set", 1).via == "db3"
    rival.rows.add(("theirs", 1))
    cluster.clean_up(NODES, "")
    assert [server.rows for server in cluster.hosts.values()] == [set(), set(), {("theirs", 1)}]


def test_peer_in_use_leads(cluster):
    for server in cluster.hosts.values():
        server.role = Role.PEER
    cluster.once(NODES)
    assert cluster.primaries(NODES) == ["db1"]
    cluster.target.role, cluster.target = Role.ADRIFT, cluster.hosts["db3"]
    assert cluster.primaries(NODES) == []
    client_of(cluster).add("set", 1)
    assert cluster.primaries(NODES) == ["db3"]
