"""Redis Cluster, and the servers that only speak the protocol of Redis."""

import json
from random import Random
from unittest.mock import Mock

import pytest
import redis

from stormcellar.systems import Namespace, Node, Refused
from stormcellar.systems.clients import redis_tagged
from stormcellar.systems.clients.redis_cluster import Hop, redirection
from stormcellar.systems.redis_cluster import RedisCluster
from tests.support.command import call_harness, part, result_of
from tests.support.seeds import seeds

REDIS = pytest.mark.needs("linux", "redis-server")
SPACE = Namespace("ns7")
CLUSTERS = """
from stormcellar.systems.redis_cluster import RedisCluster

class Patient(RedisCluster):
    def __init__(self):
        super().__init__(node_timeout_ms=60_000)

class Dropping(Patient):
    def move_slots(self, node, nodes):
        done = super().move_slots(node, nodes)
        for primary in nodes[:3]:
            self.connect(primary).flushdb()
        return done
"""
FOREIGN = """
from stormcellar.systems.compatible.redis import RedisCompatible

class Foreign(RedisCompatible):
    def __init__(self, durable: bool = True):
        self.log = "yes" if durable else "no"

    def commands(self, node, nodes):
        place = f"--bind {node.listen} --port {node.port} --protected-mode no --dir {node.data} --databases 1"
        lacking = " ".join(f"--rename-command {name} ''" for name in ("KEYS", "XINFO", "SMEMBERS", "LPOP"))
        return {"server": f"redis-server {place} {lacking} --appendonly {self.log} --appendfsync always"}
"""
COMMANDS = ["SET s1 v1", "MULTI ; RPUSH l1 v1 ; SADD e1 m1 ; EXEC", "XADD x1 1 m1 v1", "LPOP l1"]
ONE_ROUND = "--cluster local --workload dumps --writers 0 --schedule scripts.json --time-limit 0.01 --json"


def test_only_keys_get_the_tag():
    command = r"""MULTI ; HSET h1 m1 "\x00 k1\r\n" m2 '{"a":1}' ; COPY h1 k1 ; EXEC"""
    assert redis_tagged.requests_of(SPACE, command) == [
        [b"MULTI"],
        [b"HSET", b"{ns7}h1", b"m1", b"\x00 k1\r\n", b"m2", b'{"a":1}'],
        [b"COPY", b"{ns7}h1", b"{ns7}k1"],
        [b"EXEC"],
    ]


@pytest.mark.parametrize("seed", seeds(1))
def test_scripts_stay_in_their_namespace(seed):
    random = Random(seed)
    for command in [command for _ in range(100) for command in redis_tagged.script(random)]:
        for verb, *words in redis_tagged.requests_of(SPACE, command):
            assert verb in (b"MULTI", b"EXEC", b"DISCARD") or any(b"{ns7}" in word for word in words), command
    with pytest.raises(Refused):
        redis_tagged.requests_of(SPACE, "flushdb")


@pytest.mark.parametrize(
    ("error", "hop"),
    [
        (redis.ResponseError("MOVED 12 10.0.0.1:6379"), Hop("10.0.0.1:6379")),
        (redis.ResponseError("ASK 12 10.0.0.1:6379"), Hop("10.0.0.1:6379", True)),
        (redis.exceptions.MovedError("12 10.0.0.1:6379"), Hop("10.0.0.1:6379")),
        (redis.exceptions.AskError("12 10.0.0.1:6379"), Hop("10.0.0.1:6379", True)),
        (redis.ResponseError("CLUSTERDOWN Hash slot not served"), None),
    ],
)
def test_redirections_of_each_library(error, hop):
    assert redirection(error) == hop


class Member:
    """A server of a cluster in which `leaders` names the primary of each replica. A node's id is its name."""

    def __init__(self, name, nodes, leaders):
        self.name, self.known, self.leaders = name, {node.name: node for node in nodes}, leaders

    def execute_command(self, _, verb, *words):
        if verb == "NODES":
            return "\n".join(map(self._line, self.known.values()))
        assert verb == "FORGET"
        if self.leaders.get(self.name) == words[0]:
            raise redis.ResponseError("Can't forget my master!")
        del self.known[words[0]]
        return "OK"

    def _line(self, node):
        flags = "myself," * (node.name == self.name) + ("slave" if node.name in self.leaders else "master")
        return f"{node.name} {node.address}@16379 {flags} {self.leaders.get(node.name, '-')} 0 0 1 connected"


def test_wiped_primary_is_not_forgotten_while_it_has_a_replica(monkeypatch):
    """n3 is cut off, and has not noticed that n9 has replaced it. If n1 and n2 forgot n9, they would never
    vote for its replica n6."""
    nodes = [Node(f"n{number}", f"10.0.0.{number}", 6379) for number in range(1, 10)]
    *others, wiped = nodes
    leaders = {"n4": "n1", "n7": "n1", "n5": "n2", "n8": "n2", "n6": "n9"}
    servers = {node.name: Member(node.name, nodes, leaders) for node in others}
    system = RedisCluster()
    system._shard_by_name = {node.name: index % 3 for index, node in enumerate(nodes)}
    monkeypatch.setattr(system, "connect", lambda node: servers[node.name])
    monkeypatch.setattr(system, "_role", lambda node: "slave" if node.name in leaders else "master")
    with pytest.raises(Refused, match="n6 is still a replica of the wiped n9"):
        system.admit(wiped, others)
    assert all("n9" in server.known for server in servers.values())
    del leaders["n6"]
    system.admit(wiped, others)
    assert not any("n9" in server.known for server in servers.values())


def test_wiped_node_does_not_follow_a_deposed_primary(monkeypatch):
    """n3 has not noticed that n6 has replaced it. Its new replica would not notice that later, either."""
    nodes = [Node(f"n{number}", f"10.0.0.{number}", 6379) for number in (3, 6, 9)]
    infos = {"n3": "cluster_state:fail\r\ncluster_my_epoch:3\r\n", "n6": "cluster_my_epoch:10\r\n"}
    system, followed = RedisCluster(), []
    system._shard_by_name = {node.name: 2 for node in nodes}
    monkeypatch.setattr(system, "connect", lambda node: Mock(execute_command=lambda *_: infos[node.name]))
    monkeypatch.setattr(system, "_role", lambda node: "master")
    monkeypatch.setattr(system, "_meet", lambda node, others: None)
    monkeypatch.setattr(system, "_follow", lambda node, primary: followed.append(primary.name))
    system.rejoin(nodes[2], nodes[:2])
    assert followed == ["n6"]


def dumps_of(tmp_path, options, namespaces):
    (tmp_path / "own_clusters.py").write_text(CLUSTERS)
    (tmp_path / "foreign_redis.py").write_text(FOREIGN)
    (tmp_path / "scripts.json").write_text(json.dumps({"scripts": [{"before": COMMANDS}] * namespaces}))
    words = f"{options} {ONE_ROUND} --fault-interval 0.4".split()
    return part(result_of(call_harness(tmp_path, "run", *words)), "dumps")


@REDIS
@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(("system", "status"), [("Patient", "valid"), ("Dropping", "invalid")])
def test_moved_slots_keep_their_keys(tmp_path, system, status):
    dumps = dumps_of(tmp_path, f"--system own_clusters:{system} --situation move-slots", namespaces=12)
    assert dumps["status"] == status
    assert dumps["details"]["coverage"]["across_nodes"] == 12


@REDIS
@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(("durable", "status"), [("true", "valid"), ("false", "invalid")])
def test_lacking_commands_are_only_listed(tmp_path, durable, status):
    dumps = dumps_of(tmp_path, f"--system foreign_redis:Foreign --set durable={durable} --situation kill", 2)
    coverage = dumps["details"]["coverage"]
    assert dumps["status"] == status
    assert list(coverage["refused"]) == ["LPOP"]
    assert coverage["unsupported"].keys() == {"set/*/value", "stream/*/groups"}
