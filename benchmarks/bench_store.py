"""Throughput of three real nodes on loopback that sync to disk, beside etcd and Redis, where installed.

The databases run in turn, `ROUNDS` times. The load comes from this process, through one client that all
callers share: for the store its own, which finds each key's owner, for the others a lean one
(`pipelining.py`). All processes share the cores, so a client that takes more of them leaves less to its
servers; therefore the CPU times of both are shown.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median
from subprocess import PIPE
from typing import Final, NamedTuple

import psutil
import trio
from rich import box
from rich.console import Group
from rich.table import Table

from benchmarks import etcd, redis
from stormcellar import interrupt
from stormcellar.store.bench import Load, Target, measure, quantile
from stormcellar.store.child_node import node_command, ready_address
from stormcellar.store.client import TIMEOUT_S, Cluster, open_cluster
from stormcellar.store.config import NodeConfig, to_toml
from stormcellar.store.net.address import Address
from stormcellar.store.persistence.files import founding_order

NODES: Final = ("n1", "n2", "n3")
CLUSTER: Final = "bench"
CLIENTS: Final = (1, 16, 64, 256)
LEVELS: Final = ("linearizable", "quorum")
ROUNDS: Final = 3
SECONDS: Final = 0.8
KEYS: Final = 1000
FILL_S: Final = 1.5
"""The time for creating the keys, as most puts of a database in use change a key that exists."""
VALUE_BYTES: Final = 100
ADAPT_S: Final = 1.5
"""The time after a node is cut off that is not measured."""
CHANGES: Final = 200
"""The number of changes whose way to a watcher is timed."""
DISK: Final = Path("runs")
"""The parent directory, as for runs. The system's temporary directory is often in memory."""


class Case(NamedTuple):
    asked: str
    clients: int


class Figures(NamedTuple):
    """CPU times are microseconds for each operation."""

    per_second: float
    p99_ms: float
    servers_us: float
    client_us: float
    median_ms: float


Round = dict[str, dict[Case, Figures]]
"""The figures of each level of the store, and of each other database."""

CASES: Final = tuple([Case(asked, clients) for asked in ("put", "get") for clients in CLIENTS])
CUT_OFF: Final = Case("put, one node cut off", 16)
WATCH: Final = Case("watch: median delay, ms", 1)
RATIO: Final = "linearizable / etcd"


def tables() -> Group:
    """Tables in Markdown."""
    rounds = [interrupt.run(_measure_all) for _ in range(ROUNDS)]
    names = tuple(rounds[0])

    def middle(figure: str, case: Case, name: str) -> float:
        return median([float(getattr(each[name][case], figure)) for each in rounds])

    def rate(case: Case, name: str) -> str:
        figure = "median_ms" if case == WATCH else "per_second"
        if name != RATIO:
            return f"{middle(figure, case, name):,.{int(case == WATCH)}f}"
        ours, theirs = [[getattr(each[of][case], figure) for each in rounds] for of in (LEVELS[0], "etcd")]
        return f"{median([our / their for our, their in zip(ours, theirs, strict=True)]):.2f}"

    def any_rate(case: Case, name: str) -> str:
        return rate(case, name) if name == RATIO or case in rounds[0][name] else "-"

    columns = (*names, RATIO) if "etcd" in names else names
    return Group(
        _table("Operations per second", columns, any_rate, (*CASES, CUT_OFF, WATCH)),
        _table("99th percentile of latency, ms", names, lambda *at: f"{middle('p99_ms', *at):,.1f}"),
        _table(
            "CPU time of an operation, µs: servers + client",
            names,
            lambda *at: f"{middle('servers_us', *at):,.0f} + {middle('client_us', *at):,.0f}",
        ),
    )


def _table(
    title: str, names: Sequence[str], cell: Callable[[Case, str], str], cases: Sequence[Case] = CASES
) -> Table:
    table = Table(title=title, title_justify="left", box=box.MARKDOWN)
    for heading in ("", "clients", *names):
        table.add_column(heading, justify="right" if heading else "left", no_wrap=True)
    for case in cases:
        table.add_row(case.asked, str(case.clients), *[cell(case, name) for name in names])
    return table


async def _measure_all() -> Round:
    found: Round = {}
    DISK.mkdir(exist_ok=True)
    async with running_nodes() as (ports, processes), connected(ports) as store:
        for level in LEVELS:
            found[level] = await _measure(store, processes, level)
        await store.put(WATCH.asked, b"", LEVELS[0])
        found[LEVELS[0]][WATCH] = await _watch_delay(store, store.watch(WATCH.asked))
        for level in LEVELS:
            found[level][CUT_OFF] = await _without_last(store, processes, level)
    if (server := etcd.installed()) is not None:
        async with etcd.running(server, DISK, free_ports(6)) as (leader, processes):
            found["etcd"] = await _measure(leader, processes)
            found["etcd"][WATCH] = await _watch_delay(leader, leader.watch(WATCH.asked))
            found["etcd"][CUT_OFF] = await _without_last(leader, processes, LEVELS[0])
    if (server := redis.installed()) is not None:
        async with redis.running(server, DISK, *free_ports(1)) as (single, processes):
            found["Redis"] = await _measure(single, processes)
    return found


async def _measure(target: Target, processes: Sequence[int], level: str = LEVELS[0]) -> dict[Case, Figures]:
    await measure([target], Load(64, FILL_S, level, {"put": 1}, KEYS, VALUE_BYTES))
    return {case: await _figures(target, processes, level, case) for case in CASES}


async def _figures(target: Target, processes: Sequence[int], level: str, case: Case) -> Figures:
    """Raises RuntimeError after any failure, which would make the figures meaningless."""
    servers = [psutil.Process(process) for process in processes]
    load = Load(case.clients, SECONDS, level, {case.asked: 1}, KEYS, VALUE_BYTES)
    before = cpu_seconds(servers), time.process_time(), time.perf_counter()
    tally = (await measure([target], load))[case.asked]
    after = cpu_seconds(servers), time.process_time(), time.perf_counter()
    servers_s, client_s, took_s = [late - early for early, late in zip(before, after, strict=True)]
    p99_ms = tally.quantile_ms(0.99)
    if tally.failures or p99_ms is None:
        raise RuntimeError(f"not everything was served: {dict(tally.failures)}")
    operations = tally.per_second * took_s  # with those before the start
    servers_us, client_us = servers_s / operations * 1e6, client_s / operations * 1e6
    return Figures(tally.per_second, p99_ms, servers_us, client_us, median(tally.latencies_ms))


async def _without_last(target: Target, processes: Sequence[int], level: str) -> Figures:
    """Freezes the last node for good, which cuts it off from its peers and the client without root."""
    os.kill(processes[-1], signal.SIGSTOP)
    await measure([target], Load(CUT_OFF.clients, ADAPT_S, level, {"put": 1}, KEYS, VALUE_BYTES))
    return await _figures(target, processes, level, Case("put", CUT_OFF.clients))


async def _watch_delay(target: Target, changes: AsyncIterator[object]) -> Figures:
    """The time from the start of a put until a watcher of its key has the change."""
    delays_ms: list[float] = []

    async def receive() -> None:
        await anext(changes)
        delays_ms.append(1000 * (time.perf_counter() - began))

    await anext(changes)
    for number in range(CHANGES):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(receive)
            await trio.sleep(0.003)  # so that the watcher is waiting
            began = time.perf_counter()
            await target.put(WATCH.asked, b"%d" % number, LEVELS[0], TIMEOUT_S)
    return Figures(0, quantile(sorted(delays_ms), 0.99) or 0, 0, 0, median(delays_ms))


def cpu_seconds(processes: Sequence[psutil.Process]) -> float:
    times = [process.cpu_times() for process in processes]
    return float(sum([each.user + each.system for each in times]))


@asynccontextmanager
async def running_nodes(*redis_ports: int) -> AsyncIterator[tuple[list[int], list[int]]]:
    """The ports and process ids of three running nodes, which are removed afterwards. With `redis_ports`,
    the first ones also serve Redis' clients."""
    with tempfile.TemporaryDirectory(prefix="bench-", dir=DISK) as root:
        ports = free_ports(len(NODES))
        nodes: list[subprocess.Popen[bytes]] = []
        try:
            for config in _configured(Path(root), ports, redis_ports):
                nodes.append(_started(config))
            for node in nodes:
                if await ready_address(node) is None:
                    raise RuntimeError("a node did not start")
            yield ports, [node.pid for node in nodes]
        finally:
            for node in nodes:
                node.kill()
                node.communicate()


@asynccontextmanager
async def connected(ports: list[int]) -> AsyncIterator[Cluster]:
    """A client, after the nodes have connected to each other."""
    async with open_cluster([f"127.0.0.1:{port}" for port in ports], CLUSTER) as store:
        for level in ("all", "linearizable"):
            for number in range(20):
                await store.put(f"warm-{number}", b"x", level, 20)
        yield store


def _started(config: Path) -> subprocess.Popen[bytes]:
    with config.with_suffix(".log").open("wb") as log:
        return subprocess.Popen(node_command(config), stdin=PIPE, stdout=PIPE, stderr=log)


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [sock.getsockname()[1] for sock in sockets]
    for sock in sockets:
        sock.close()
    return ports


def _configured(root: Path, ports: list[int], redis_ports: Sequence[int]) -> list[Path]:
    """One configuration file for each node, with its name."""
    peers = {node: Address("127.0.0.1", port) for node, port in zip(NODES, ports, strict=True)}
    configs = [root / f"{node}.toml" for node in NODES]
    for_redis = {node: Address("127.0.0.1", port) for node, port in zip(NODES, redis_ports, strict=False)}
    for config, (name, listen) in zip(configs, peers.items(), strict=True):
        node = NodeConfig(
            name=name, cluster=CLUSTER, listen=listen, data=Path(name), peers=peers, redis=for_redis.get(name)
        )
        config.write_text(to_toml(node), encoding="utf-8")
        founding_order(root / name).touch()
    return configs
