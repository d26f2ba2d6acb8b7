"""The model as a cluster of the harness, with its clients and its description. It runs in the harness' own
loop, on a clock that jumps to the next timer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import trio
from trio.testing import MockClock

from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, Lost, NotSent, listed
from stormcellar.harness.core.interfaces.readers import own_node_first
from tests.support.replicated.system import Entry, Node, Read, System

ROUND_TRIP_S = 0.002
POLL_S = 0.2
START_LIMIT_S = 3.0
UNCONFIRMED_S = 0.7
HOT_KEYS = 3
FOLLOWED_S = 8.0


class ModelCluster:
    """It calls `interrupt` at `interrupted_at_s`, as Ctrl-C would."""

    name = "local"

    def __init__(self, system: System, interrupted_at_s: float, interrupt: Callable[[], None]) -> None:
        self.system, self.design = system, system.design
        self.nodes = system.design.node_names
        self.client_nodes = self.nodes
        self.role_names = () if self.design.primaries == "none" else ("primary", "replica")
        self.cached_leaders: dict[int, str] = {}
        self._interrupted_at_s, self._interrupt = interrupted_at_s, interrupt
        self._winners: list[tuple[float, tuple[str, ...]]] = []

    def complete(self, work: Callable[[], Awaitable[None]]) -> None:
        trio.run(work, clock=MockClock(autojump_threshold=0))

    def now_s(self) -> float:
        """Also brings the system up to date."""
        self.system.advance(now_s := trio.current_time())
        return now_s

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)
        self.now_s()

    async def setup(self, run_dir: Path) -> None:
        pass

    async def teardown(self) -> None:
        self.now_s()

    async def server_setups(self) -> dict[str, Any]:
        return {}

    def releases(self) -> dict[str, str]:
        return {}

    def log_sizes(self) -> dict[str, int]:
        return {}

    def unexpected_deaths(self) -> list[str]:
        if self.system.now_s >= self._interrupted_at_s:
            self._interrupt()
        return []

    def states(self) -> dict[str, str]:
        return {name: node.state for name, node in self.system.nodes.items()}

    async def connect(self, node: str) -> Session:
        if self.design.clients == "own node" and self.system.nodes[node].state == "down":
            raise NotSent(f"{node} is down")
        return Session(self, node)

    # The description -------------------------------------------------------------------------------

    async def roles(self) -> dict[str, tuple[str, ...]]:
        await self.sleep(ROUND_TRIP_S)
        system, shards = self.system, range(self.design.shards)
        if self.design.primaries == "claims":
            leaders = tuple([node.name for shard in shards for node in system.claimants(shard)])
        elif self.design.primaries == "has followers":
            claimants = [node for shard in shards for node in system.claimants(shard)]
            leaders = tuple([each.name for each in claimants if system.now_s - each.confirmed_s < FOLLOWED_S])
        else:
            leaders = self._reported(tuple([system.winner(shard) for shard in shards]))
        return {
            "primary": tuple([name for name in self.nodes if name in leaders]),
            "replica": tuple([name for name in self.nodes if name not in leaders]),
        }

    def _reported(self, winners: tuple[str, ...]) -> tuple[str, ...]:
        if not all(winners):
            raise ClusterError("no leader is known")
        now_s, news = self.system.now_s, self._winners
        news.append((now_s, winners))
        while len(news) > 1 and news[1][0] <= now_s - self.design.stale_s:
            del news[0]
        return news[0][1]

    async def until_serving(self, nodes: Iterable[str], limit_s: float) -> list[str]:
        late = list(nodes)
        with trio.move_on_after(limit_s):
            while late:
                await self.sleep(POLL_S)
                late = [name for name in late if not self._is_healthy(self.system.nodes[name])]
        return late

    def _is_healthy(self, node: Node) -> bool:
        is_lax = self.design.health == "responds"
        return self.system.is_running(node) and (is_lax or node.leads or self.system.is_following(node))

    # Faults ----------------------------------------------------------------------------------------

    async def _change(self, names: Sequence[str], states: Collection[str], change: Callable) -> Evidence:
        self.now_s()
        struck = [name for name in names if self.system.nodes[name].state in states]
        for name in struck:
            change(self.system.nodes[name])
        await self.sleep(10 * ROUND_TRIP_S)
        return Evidence(bool(struck), listed(struck))

    async def kill(self, nodes: Sequence[str]) -> Evidence:
        return await self._change(nodes, ("up", "paused"), self.system.kill)

    stop = kill

    async def start(self, nodes: Sequence[str]) -> Evidence:
        down = [name for name in nodes if self.system.nodes[name].state == "down"]
        evidence = await self._change(down, ("down",), self.system.start)
        late = await self.until_serving(down, START_LIMIT_S)
        return Evidence(evidence.took_effect and not late, evidence.detail)

    async def pause(self, nodes: Sequence[str]) -> Evidence:
        return await self._change(nodes, ("up",), lambda node: self.system.pause(node, True))

    async def resume(self, nodes: Sequence[str]) -> Evidence:
        return await self._change(nodes, ("paused",), lambda node: self.system.pause(node, False))

    async def own_fault(self, own: object, nodes: Sequence[str] | None, workload: object) -> Evidence:
        return await self._change(nodes or (), ("up",), self.system.compact)

    async def cut(self, grudge: Mapping[str, Collection[str]]) -> Evidence:
        self.now_s()
        self.system.cut(grudge)
        await self.sleep(10 * ROUND_TRIP_S)
        return Evidence(True, "the links have changed")

    async def heal(self) -> Evidence:
        return await self.cut({})


class Session:
    """One client. For each shard, it keeps its server and the life of that server in which it connected."""

    def __init__(self, cluster: ModelCluster, home: str) -> None:
        self.via: str | None = None
        self._cluster, self._system, self._design = cluster, cluster.system, cluster.design
        self.roams = cluster.design.clients != "own node"
        self._home = home
        self._hosts = (home, *cluster.nodes) if own_node_first.get() else cluster.nodes
        self._links: dict[int, tuple[Node, int]] = {}

    async def close(self) -> None:
        pass

    async def call(self, call: Call, timeout_s: float) -> Any:
        with trio.move_on_after(timeout_s):
            return await self._send(call)
        raise Lost("timed out")

    async def _send(self, call: Call) -> Any:
        sent_s, system = self._cluster.now_s(), self._system
        await self._cluster.sleep(ROUND_TRIP_S)
        shard = system.shard_of(call.key)
        if shard not in self._links or self._design.clients == "ask each time":
            self._links[shard] = self._connect(shard)
        server = await self._find_server(*self._links[shard])
        if server is None:
            if self._design.clients != "own node":
                del self._links[shard]
                self._cluster.cached_leaders.pop(shard, None)
            raise Refused(self._design.refusal)
        self.via = server.name if self._design.names_server else None
        if call.method == "read":
            return await self._read(server, shard, call.key, sent_s)
        entry = Entry(
            server.epoch, call.method, call.key, call.arguments[0], system.now_s, server=server.name
        )
        server.log.append(entry)
        await self._confirm(server, shard)
        entry.acknowledged_s = self._cluster.now_s()
        system.acknowledged.append(entry)
        return None

    def _connect(self, shard: int) -> tuple[Node, int]:
        node = self._system.nodes.get(self._choose(shard))
        if node is None or node.state == "down":
            raise Refused("connection refused")
        return node, node.life

    def _choose(self, shard: int) -> str:
        system, cached = self._system, self._cluster.cached_leaders
        match self._design.clients:
            case "own node":
                return system.shards[shard][self._cluster.nodes.index(self._home) // self._design.shards].name
            case "first leader":
                claimants = [node.name for node in system.claimants(shard)]
                return next((name for name in self._hosts if name in claimants), "")
            case "shared cache":
                cached[shard] = cached.get(shard) or system.winner(shard)
                return cached[shard]
        return system.winner(shard)

    async def _find_server(self, node: Node, life: int) -> Node | None:
        """The leader that takes a request which has arrived at this node, or None if it is refused."""
        system = self._system
        until_s = system.now_s + self._design.holds_s
        while True:
            if node.life != life:
                raise Lost("the connection broke")
            if node.state != "paused":
                if not system.is_running(node):
                    return None
                if system.takes_requests(node):
                    return node
                leader = system.nodes.get(node.leader)
                forwards = self._design.holds_s and leader and system.is_following(node)
                if forwards and system.is_linked(node, leader) and system.takes_requests(leader):
                    return leader
                if system.now_s >= until_s:
                    return None
            await self._cluster.sleep(POLL_S)

    async def _confirm(self, leader: Node, shard: int) -> None:
        if not self._system.replicate(leader, shard):
            await self._cluster.sleep(UNCONFIRMED_S)
            raise Lost("no majority has confirmed")

    async def _read(self, server: Node, shard: int, key: str, sent_s: float) -> Any:
        await self._confirm(server, shard)
        shown = server.entries_of(key)
        is_hot = any(entry.key == key for entry in server.log[-HOT_KEYS:])
        if self._design.cold_read_s and not is_hot:
            await self._cluster.sleep(self._design.cold_read_s)
        self._system.reads.append(Read(sent_s, key, shown))
        if shown and shown[0].f == "add":
            return [entry.value for entry in shown]
        return shown[-1].value if shown else None
