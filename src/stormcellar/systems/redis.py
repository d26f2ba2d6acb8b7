"""Redis with Sentinel: replicas follow a primary, and the sentinels replace it when it does not answer."""

import json
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Any

import redis

from stormcellar.systems import Answer, Database, Example, Node, OptimisticClient, Refused

READ = """local found = {} for i, key in ipairs(KEYS) do found[i] = redis.call('TYPE', key).ok == 'set' and
cjson.encode(redis.call('SMEMBERS', key)) or redis.call('GET', key) or 'null' end return found"""
WRITE = """for key, old in pairs(cjson.decode(ARGV[1])) do if (redis.call('GET', key) or 'null') ~= old then
return 0 end end for key, new in pairs(cjson.decode(ARGV[2])) do redis.call('SET', key, new) end return 1"""
OPTIONS: Any = {"socket_timeout": 2, "retry": None, "decode_responses": True}  # retries could write twice


class RedisClient(OptimisticClient):
    def open(self) -> None:
        self.sentinel = self.database.connect(self.node, 26379)
        self.server: Any = cache(partial(redis.Redis, password=self.database.secret, **OPTIONS))

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        return [json.loads(value) for value in self.ask("EVAL", READ, len(keys), *keys)]

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        texts = [{key: json.dumps(value) for key, value in values.items()} for values in (old, new)]
        return bool(self.ask("EVAL", WRITE, 0, *map(json.dumps, texts)))

    def add(self, key: str, element: object) -> Answer:
        """Names the primary that acknowledged it, because `self.node` is only the sentinel that was asked."""
        self.ask("SADD", key, str(element))
        return Answer(None, via=next((node.name for node in self.nodes if node.address == self.asked), None))

    def ask(self, *command: object) -> Any:
        """Reads wait for as many replicas as writes, or a failover could discard what they returned. The
        message makes `WAIT` count those that still follow, so no former primary answers."""
        host, port = self.sentinel.sentinel_get_master_addr_by_name(self.database.master)
        primary, self.asked = self.server(host, port), f"{host}:{port}"
        steps = primary.pipeline(transaction=False).execute_command(*command).publish("any", "")
        answer, _, replicas = steps.execute_command("WAIT", self.database.wait, 500).execute(False)
        if isinstance(answer, Exception):
            raise Refused(str(answer))
        if isinstance(replicas, Exception) or replicas < self.database.wait:
            raise TimeoutError(f"{replicas} of {self.database.wait} replicas answered")
        return answer


class Redis(Database):
    client = RedisClient
    port, peer_ports, libraries = 6379, (6379, 26379), ("redis",)
    packages = programs = ("redis-server", "redis-sentinel")
    run = {"nodes": 3, "workload": "set", "faults": "partition,kill,pause"}
    examples = {
        "failover": Example(
            invalid={"set": "wait=0"},
            valid={"set": "wait=2"},
            run={"faults": "partition:isolate@primary", "time-limit": 25, "fault-interval": 12},
            about="Cut off from its replicas, a primary still acknowledges writes, but the failover discards "
            "them. WAIT 1 is not enough, as one replica may follow it longer than the other.",
        ),
        "power": Example(
            invalid={"set": "appendfsync=everysec"},
            valid={"set": "appendfsync=always"},
            run={"nodes": 1, "faults": "power:all", "time-limit": 15, "fault-interval": 7},
            about="Redis acknowledges writes at once, but syncs once a second. With `always` it syncs first.",
        ),
    }

    def __init__(self, wait: int = 0, appendfsync: str = "everysec", master: str = "main") -> None:
        """`wait`: the number of replicas that must have a write before it is acknowledged. `master`: the name
        of the primary in Sentinel."""
        self.wait, self.fsync, self.master = wait, appendfsync, master

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        common = f"bind {node.listen}\nrequirepass {self.secret}\nport"
        server = f"{common} {node.port}\ndir {node.data}\nappendonly yes\nappendfsync {self.fsync}\n"
        server += f"masterauth {self.secret}\nrepl-diskless-sync-delay 0\nreplica-announce-ip {node.host}\n"
        server += f"replicaof {nodes[0].host} {nodes[0].port}\n" if node != nodes[0] else ""
        sentinel = f"{common} {node.port_for(26379)}\nsentinel announce-ip {node.host}\n"
        return {"server.conf": server, "sentinel.conf": sentinel}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {name: f"redis-{name} {node.home}/{name}.conf" for name in ("server", "sentinel")}

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        """Sentinels look for replicas when they begin, then every 10 s. So they begin when all follow."""
        options = f"down-after-milliseconds 2000 failover-timeout 5000 auth-pass {self.secret}"
        for sentinel in [self.connect(node, 26379) for node in nodes]:
            sentinel.sentinel_monitor(self.master, nodes[0].host, nodes[0].port, len(nodes) // 2 + 1)
            sentinel.execute_command("SENTINEL", "SET", self.master, *options.split())

    def once(self, nodes: Sequence[Node]) -> None:
        """Waits until the sentinels know each other and all replicas, as they cannot replace a primary
        before."""
        for sentinel in [self.connect(node, 26379) for node in nodes]:
            for ask in (sentinel.sentinel_sentinels, sentinel.sentinel_slaves):
                while len(ask(self.master)) < len(nodes) - 1:
                    time.sleep(0.1)

    def healthy(self, node: Node) -> bool:
        replication = self.connect(node).info("replication")
        return bool(self.connect(node, 26379).ping() and "down" not in replication.values())

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        return [node.name for node in nodes if self.connect(node).info("replication")["connected_slaves"]]

    def connect(self, node: Node, port: int = 6379) -> Any:
        return redis.Redis(node.host, node.port_for(port), password=self.secret, **OPTIONS)
