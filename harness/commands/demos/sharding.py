"""Measures, with the store's ring and simulated nodes, how many of 20,000 keys
move when a node joins; the load balance with different numbers of virtual
nodes; the cost of a scan over all shards; and the load of a hot key that is
read from its first owner, from any replica, or through a cache.

Compares consistent hashing (Karger et al. 1997; DeCandia et al. 2007, Dynamo,
section 6.2) with `hash(key) mod n`. A scan asks each node once for a whole page
of keys with their values. Half of all reads are of the hot key, which a writer
changes continuously; the coordinator of a read asks all replicas.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.staleness import stale_reads
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, Shown
from stormcellar.harness.commands.demos.table import Row, Rows, legend, served, table
from stormcellar.harness.core.interfaces.cluster import Session
from stormcellar.harness.core.plan.plan import node_names
from stormcellar.harness.core.world.world import MS
from stormcellar.store.core.messages import (
    Fetch,
    Found,
    Get,
    PeerMessage,
    PeerQuestion,
    Put,
    Scan,
    Scanned,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.ownership.ring import Ring, position

REPLICATION: Final = 3
TIMEOUT_S: Final = 5.0


def simulate(cluster: SimCluster, steps: Coroutine[Any, Any, Row]) -> Row:
    """The result of `steps`, which begin when the nodes run."""

    async def main(logs: Path) -> Row:
        await cluster.setup(logs)
        result = await steps
        await cluster.teardown()
        return result

    with TemporaryDirectory() as logs:
        return cluster.world.complete(main(Path(logs)))


def counting(kind: type, sent: Counter[str]) -> type[Node]:
    """Nodes that count their messages of this kind by the receiver, in `sent`."""

    class Counted(Node):
        def send(self, peer: str, message: PeerMessage) -> None:
            sent[peer] += isinstance(message, kind)
            super().send(peer, message)

    return Counted


# Scans ----------------------------------------------------------------------------------------------------

SCANNED: Final = [f"key{number}" for number in range(60)]


def scan_cost(size: int, seed: int) -> Row:
    """Messages are requests and responses between nodes; `get_messages` is the average of a single read, and
    `all_messages` the number of all reads together."""
    sent = Counter[str]()
    cluster = SimCluster(node_names(size), REPLICATION, seed, make=counting(PeerQuestion, sent))

    def messages() -> int:
        """Each request that left the coordinator has a response."""
        return 2 * (sent.total() - sent["n1"])

    async def steps() -> Row:
        session = await cluster.connect("n1")
        for key in SCANNED:
            await session.request(Put(key, b"value", "quorum"), TIMEOUT_S)
        start_ns, start = cluster.world.now, messages()
        for key in SCANNED:
            await session.request(Get(key, "quorum"), TIMEOUT_S)
        middle_ns, middle = cluster.world.now, messages()
        scanned = await session.request(Scan("key", "", len(SCANNED), "quorum"), TIMEOUT_S)
        if not (isinstance(scanned, Scanned) and len(scanned.items) == len(SCANNED)):
            raise RuntimeError(f"a scan without faults was answered by {scanned}")
        return {
            "nodes": size,
            "keys": len(SCANNED),
            "scan_nodes": scanned.cost["nodes_asked"],
            "scan_messages": messages() - middle,
            "scan_ms": (cluster.world.now - middle_ns) / MS,
            "get_messages": (middle - start) / len(SCANNED),
            "all_messages": middle - start,
            "all_ms": (middle_ns - start_ns) / MS,
            "get_ms": (middle_ns - start_ns) / len(SCANNED) / MS,
        }

    return simulate(cluster, steps())


# A hot key ------------------------------------------------------------------------------------------------

NODES: Final = node_names(5)
READERS: Final = 20
READS: Final = 150
"""Reads per client."""
OTHERS: Final = 200
HOT: Final = "hot"
PAUSE_NS: Final = 2 * MS
WRITE_EVERY_NS: Final = 3 * MS
CACHE_LIFE_NS: Final = 20 * MS


class HotKey:
    """Clients that read the hot key, and others. `strategy`: "first", "replicas" or "cached"."""

    def __init__(self, strategy: str, seed: int) -> None:
        self._looked_up = Counter[str]()
        self._strategy = strategy
        self._cluster = SimCluster(NODES, REPLICATION, seed, make=counting(Fetch, self._looked_up))
        self._world = self._cluster.world
        self._ring = Ring(NODES)
        self._draw = self._world.random("readers")
        self._served = Counter[str]()
        self._history: list[Op] = []
        self._cache: dict[str, tuple[int, int]] = {}
        """Time of the read and value, by key."""

    def load(self) -> Row:
        """Shares of all reads: `from_store` reached a node, `busiest` is the largest share that one node
        coordinated, and `looks_up` the largest share that one node looked up in its data. `stale` reads began
        after a newer value was acknowledged, at most `oldest_ms` earlier."""
        return simulate(self._cluster, self._main())

    async def _main(self) -> Row:
        writer = await self._cluster.connect(self._ring.preference(HOT, 1)[0])
        for number in range(OTHERS):
            await writer.request(Put(f"key{number}", b"0", "all"), TIMEOUT_S)
        await self._write(writer, 0, "all")
        self._looked_up.clear()
        done: list[None] = []
        for process in range(1, READERS + 1):
            self._world.spawn(self._read(process), done.append)
        version = 0
        while len(done) < READERS:
            version += 1
            await self._write(writer, version, "one")
            await self._world.sleep(WRITE_EVERY_NS)
        reads = [operation for operation in pair(self._history) if operation.f == "read"]
        stale = stale_reads([op for op in self._history if op.key == HOT], only_acknowledged=True)
        return {
            "strategy": self._strategy,
            "reads": len(reads),
            "from_store": self._served.total() / len(reads),
            "busiest": max(self._served.values()) / len(reads),
            "looks_up": max(self._looked_up.values()) / len(reads),
            "p50_ms": served(reads).p50_ms,
            "stale": len(stale),
            "oldest_ms": 1000 * max([read.age_s or 0.0 for read in stale], default=0.0),
        }

    async def _recorded(self, op: Op, answer: Coroutine[Any, Any, Any]) -> None:
        self._history.append(replace(op, time=self._world.now))
        found = await answer
        value = found if op.f == "read" else op.value
        self._history.append(replace(op, type="ok", time=self._world.now, value=value))

    async def _write(self, session: Session, version: int, level: str) -> None:
        put = session.request(Put(HOT, b"%d" % version, level), TIMEOUT_S)
        await self._recorded(Op(f="write", process=0, key=HOT, value=version), put)

    async def _read(self, process: int) -> None:
        sessions = {node: await self._cluster.connect(node) for node in NODES}
        for _ in range(READS):
            key = HOT if self._draw.random() < 0.5 else f"key{self._draw.randrange(OTHERS)}"
            await self._recorded(Op(f="read", process=process, key=key), self._value(key, sessions))
            await self._world.sleep(self._draw.randrange(2 * PAUSE_NS))

    async def _value(self, key: str, sessions: Mapping[str, Session]) -> int:
        kept_ns, value = self._cache.get(key, (-CACHE_LIFE_NS, 0))
        if self._strategy == "cached" and self._world.now - kept_ns < CACHE_LIFE_NS:
            return value
        owners = self._ring.preference(key, REPLICATION)
        node = owners[0] if self._strategy == "first" else owners[self._draw.randrange(len(owners))]
        self._served[node] += 1
        response = await sessions[node].request(Get(key, "one"), TIMEOUT_S)
        if not isinstance(response, Found) or response.value is None:
            raise RuntimeError(f"a read without faults was answered by {response}")
        self._cache[key] = self._world.now, int(response.value)
        return int(response.value)


KEYS: Final = 20_000
BALANCED_NODES: Final = 10
DRAWS: Final = 20
"""The number of clusters for the load balance, which depends on the names of the nodes."""
MOVED_MAX: Final = 1.5
"""The maximum share of moved keys, relative to the share of the new node."""
BUSIEST_MAX: Final = 1.5
TABLES: Final = {
    "moved": (
        "Keys that move when a node joins",
        "nodes modulo:.1% ring:.1% fair:.1%",
        "When a node joins {1[nodes]} others, the ring moves {1[ring]:.0%} of the keys, and hash mod n moves "
        "{1[modulo]:.0%}.",
    ),
    "balance": (
        f"Load of the busiest of {BALANCED_NODES} nodes, relative to the mean",
        "vnodes typical:.2f worst:.2f",
        "The busiest node has {0[typical]:.2f} times the mean load with one virtual node each, and "
        "{3[typical]:.2f} times with {3[vnodes]}.",
    ),
    "scans": (
        "Scan over all shards, and single reads of its keys (level quorum, 3 replicas)",
        "nodes keys scan_nodes scan_messages scan_ms:.1f get_messages:.1f get_ms:.1f all_messages all_ms:.0f",
        "On {2[nodes]} nodes, a scan takes {2[scan_messages]} messages, and reading its keys one by one "
        "takes {2[all_messages]}.",
    ),
    "hot_key": (
        "Hot key with half of all reads, during writes",
        "strategy reads from_store:.0% busiest:.0% looks_up:.0% p50_ms:.2f stale oldest_ms:.0f",
        "With a hot key, the busiest node does a lookup for {1[looks_up]:.0%} of all reads, or for "
        "{2[looks_up]:.0%} with a cache.",
    ),
}
"""The title and the columns of each table, and a conclusion from its rows."""
LEGEND: Final = """\
fair: the share that the new node should get; vnodes: the virtual nodes of each node
scan, get, all: one scan, the average single read, and single reads of all keys together
strategy: reads go to the key's first replica, to any replica, or through a cache
busiest, looks up: the largest share of all reads that one node coordinated, or looked up in its data
"""


def run(conditions: Conditions) -> Shown:
    conditions.tell("placement, scans, and a hot key ...")
    figures = {
        "moved": Rows(moved(nodes) for nodes in (3, 5, 10, 20)),
        "balance": Rows(balance(vnodes) for vnodes in (1, 4, 16, 64, 256)),
        "scans": Rows(scan_cost(size, conditions.seed) for size in (3, 6, 12)),
        "hot_key": Rows(
            HotKey(strategy, conditions.seed).load() for strategy in ("first", "replicas", "cached")
        ),
    }
    conclusion = [text.format(*figures[name]) for name, (_, _, text) in TABLES.items()]
    tables = [table(title, figures[name], "", columns) for name, (title, columns, _) in TABLES.items()]
    return Shown([*conclusion, "", *tables, legend(LEGEND)], figures, [*claims(**figures)])


def moved(nodes: int) -> Row:
    """Shares of all keys whose first owner changes when a node joins. `fair`: the new node's share."""
    keys = [f"key{number}" for number in range(KEYS)]
    names = [f"n{number + 1}" for number in range(nodes + 1)]
    before, after = Ring(names[:-1]), Ring(names)
    return {
        "nodes": nodes,
        "modulo": fmean(position(key) % nodes != position(key) % (nodes + 1) for key in keys),
        "ring": fmean(before.preference(key, 1) != after.preference(key, 1) for key in keys),
        "fair": 1 / (nodes + 1),
    }


def balance(vnodes: int) -> Row:
    """The load of the busiest node relative to the mean: the average and the maximum of `DRAWS` clusters."""
    loads = [busiest([f"c{draw}-{i}" for i in range(BALANCED_NODES)], vnodes) for draw in range(DRAWS)]
    return {"vnodes": vnodes, "typical": fmean(loads), "worst": max(loads)}


def busiest(names: Sequence[str], vnodes: int) -> float:
    """The load by the lengths of the arcs, which is exact for infinitely many keys."""
    ring = Ring(names, vnodes)
    share = dict.fromkeys(names, 0)
    for arc, end in enumerate(ring.positions):
        share[ring.successors(arc, 1)[0]] += (end - ring.positions[arc - 1]) % 2**64
    return max(share.values()) * len(names) / 2**64


def claims(moved: Rows, balance: Rows, scans: Rows, hot_key: Rows) -> Iterator[Claim]:
    yield Claim(
        f"the ring moves at most {MOVED_MAX:g} times the share of the new node",
        moved.listed("nodes ring:.1% fair:.1%"),
        all(row["ring"] <= MOVED_MAX * row["fair"] for row in moved),
    )
    yield Claim("hash mod n moves most keys", moved.listed("modulo:.0%"), min(moved.column("modulo")) > 0.5)
    loads = balance.column("typical")
    yield Claim(
        f"more virtual nodes balance the load; 64 keep it below {BUSIEST_MAX:g} times the mean",
        balance.listed("vnodes typical:.2f"),
        loads == sorted(loads, reverse=True) and balance.where(vnodes=64)[0]["typical"] < BUSIEST_MAX,
    )
    yield Claim(
        "a scan contacts all nodes but one, which a quorum can miss; a single read only the replicas",
        scans.listed("nodes scan_nodes get_messages:.1f"),
        all(
            row["scan_nodes"] == row["nodes"] - 1 and row["get_messages"] <= 2 * REPLICATION for row in scans
        ),
    )
    yield Claim(
        "a scan takes one request and response for each node, and less time than reads of its keys",
        scans.listed("nodes scan_messages all_messages scan_ms:.0f all_ms:.0f"),
        all(
            row["scan_messages"] == 2 * (row["scan_nodes"] - 1) and row["scan_ms"] < row["all_ms"]
            for row in scans
        ),
    )
    first, replicas, cached = hot_key
    for text, figures, holds in (
        (
            "reads from any replica relieve the first owner of a hot key",
            "busiest:.0%",
            replicas["busiest"] < first["busiest"],
        ),
        (
            "they do not reduce its lookups, because the coordinator asks all replicas",
            "looks_up:.0%",
            abs(replicas["looks_up"] - first["looks_up"]) < 0.05,
        ),
        (
            "a cache reduces both, and serves more and older stale values",
            "busiest:.0% looks_up:.0% stale oldest_ms:.0f",
            all(cached[figure] < replicas[figure] for figure in ("busiest", "looks_up"))
            and all(cached[figure] > replicas[figure] for figure in ("stale", "oldest_ms")),
        ),
    ):
        yield Claim(text, hot_key.listed(f"strategy {figures}"), holds)


DEMO: Final = Demo(
    "sharding", "consistent hashing, scans, hot keys and caching", __doc__ or "", ("sim",), run
)
