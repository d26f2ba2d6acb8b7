"""Milliseconds to inject and to undo each fault on five hosts in network namespaces, with evidence;
also to start the hosts, SSH and the cluster. Needs Linux, root and an idle machine."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import trio
from rich.console import Group
from rich.table import Table
from rich.text import Text

from stormcellar import interrupt
from stormcellar.harness.cluster.hosts.cluster import HostCluster
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    Lost,
    NotSent,
    PacketConditions,
)
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.netns.layout import LabError
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.nemesis.grudge import complete
from stormcellar.store.core.messages import Put
from stormcellar.systems.store import Store
from tests.support.given_hosts import GivenHosts

NAME: Final = "benchmark"
NODES: Final = ("n1", "n2", "n3", "n4", "n5")
REPLICATION: Final = 3
SILENCE_S: Final = 60.0
LABS: Final = 3
CLUSTERS: Final = 3
COMMANDS: Final = 20
ROUNDS: Final = 5
TRAFFIC_S: Final = 0.5
"""Some faults are detected by their effect on traffic, so clients write before the fault is undone."""
DELAY: Final = PacketConditions(delay_ms=10)
RATE: Final = PacketConditions(rate_kbit=1000)

Act = Callable[[HostCluster], Awaitable[Evidence]]


class Measured(NamedTuple):
    """A fault and its undo; for a crash, `heal` starts the nodes again."""

    name: str
    apply: Act
    heal: Act


MEASURED: Final = (
    Measured("partition: halves", lambda c: c.cut(complete((NODES[:2], NODES[2:]))), lambda c: c.heal()),
    Measured("clients", lambda c: c.cut_clients(NODES), lambda c: c.heal_clients()),
    Measured("packets: delay", lambda c: c.shape(NODES, DELAY), lambda c: c.unshape()),
    Measured("packets: loss", lambda c: c.shape(NODES, PacketConditions(loss=0.2)), lambda c: c.unshape()),
    Measured("packets: rate", lambda c: c.shape(NODES, RATE), lambda c: c.unshape()),
    Measured("stress: cpu", lambda c: c.burn_cpu(NODES), lambda c: c.relax()),
    Measured("stress: memory", lambda c: c.hog_memory(NODES, 0.002), lambda c: c.relax()),
    Measured("pause", lambda c: c.pause(NODES), lambda c: c.resume(NODES)),
    Measured("disk: full", lambda c: c.fill(NODES), lambda c: c.mend_disks()),
    Measured("disk: slow", lambda c: c.slow(NODES), lambda c: c.mend_disks()),
    Measured("power", lambda c: c.power_off(NODES), lambda c: c.start(NODES)),
    Measured("files: flip", lambda c: c.flip(NODES, "LOG", 8, seed=1), lambda c: c.start(NODES)),
    Measured("kill", lambda c: c.kill(NODES), lambda c: c.start(NODES)),
    Measured("restart: graceful", lambda c: c.stop(NODES), lambda c: c.start(NODES)),
    Measured("clock", lambda c: c.bump(dict.fromkeys(NODES, 5000)), lambda c: c.reset()),
    Measured("strobe", lambda c: c.strobe(dict.fromkeys(NODES, 500), 20), lambda c: c.reset()),
    Measured("drift", lambda c: c.drift(dict.fromkeys(NODES, 10_000)), lambda c: c.reset()),
    Measured("membership: wipe", lambda c: c.wipe("n1"), lambda c: c.restore()),
    Measured("membership: leave", lambda c: c.leave("n5"), lambda c: c.restore()),
)


def tables() -> Group | Text:
    with tempfile.TemporaryDirectory() as runtime:
        try:
            return Group(_around(Path(runtime)), _faults(Path(runtime)))
        except LabError as error:
            return Text(f"faults are not measured here: {error}")


def _around(runtime: Path) -> Table:
    """The lab, SSH, and the cluster."""
    result = Table(title="Five hosts in a lab, ms (median)")
    for heading in ("what", "begin", "end"):
        result.add_column(heading, justify="left" if heading == "what" else "right")
    ups, downs = [], []
    for _ in range(LABS):
        began = time.perf_counter()
        lab.up(NAME, len(NODES), runtime)
        ups.append(_since(began))
        began = time.perf_counter()
        lab.down(NAME, runtime)
        downs.append(_since(began))
    result.add_row("the lab: up, down", _ms(ups), _ms(downs))
    made = lab.up(NAME, len(NODES), runtime)
    try:
        cold, warm = interrupt.run(_commands, made)
        result.add_row("a command by SSH: with its connection, without", _ms(cold), _ms(warm))
        for title, needs in {"no fault": frozenset[HostNeed](), "every fault": frozenset(HostNeed)}.items():
            begins, ends = interrupt.run(_clusters, made, needs)
            result.add_row(f"a cluster, prepared for {title}: setup, teardown", _ms(begins), _ms(ends))
    finally:
        lab.down(NAME, runtime)
    return result


async def _commands(made: Lab) -> tuple[list[float], list[float]]:
    cold, warm = [], []
    for _ in range(COMMANDS):
        began = time.perf_counter()
        async with Connection(made.hosts[0]) as connection:
            await connection.run(["true"])
            cold.append(_since(began))
            began = time.perf_counter()
            await connection.run(["true"])
            warm.append(_since(began))
    return cold, warm


async def _clusters(made: Lab, needs: frozenset[HostNeed]) -> tuple[list[float], list[float]]:
    begins, ends = [], []
    for _ in range(CLUSTERS):
        cluster = _cluster(made, needs)
        try:
            began = time.perf_counter()
            await _set_up(cluster)
            begins.append(_since(began))
        finally:
            began = time.perf_counter()
            await cluster.teardown()
            ends.append(_since(began))
    return begins, ends


def _faults(runtime: Path) -> Table:
    result = Table(title=f"Faults on five hosts, evidence included, ms (median of {ROUNDS})")
    for heading in ("fault", "apply", "heal", "had an effect", "was healed"):
        result.add_column(heading, justify="left" if heading == "fault" else "right")
    made = lab.up(NAME, len(NODES), runtime)
    try:
        interrupt.run(_measure_all, made, result)
    finally:
        lab.down(NAME, runtime)
    return result


async def _measure_all(made: Lab, result: Table) -> None:
    cluster = _cluster(made, frozenset(HostNeed))
    try:
        await _set_up(cluster)
        for measured in MEASURED:
            result.add_row(measured.name, *await _measure(cluster, measured))
    finally:
        await cluster.teardown()


async def _measure(cluster: HostCluster, measured: Measured) -> tuple[str, ...]:
    applied, healed = [], []
    bits = [0, 0]
    for _ in range(ROUNDS):
        try:
            began = time.perf_counter()
            evidence = await measured.apply(cluster)
            applied.append(_since(began))
        except ClusterError as error:
            await measured.heal(cluster)
            return ("-", "-", str(error), "")
        await _some_traffic(cluster)
        began = time.perf_counter()
        healing = await measured.heal(cluster)
        healed.append(_since(began))
        bits[0] += evidence.took_effect
        bits[1] += healing.took_effect
        await cluster.until_serving(NODES, TRAFFIC_S * 20)
    return (_ms(applied), _ms(healed), *(f"{bit} of {ROUNDS}" for bit in bits))


async def _some_traffic(cluster: HostCluster) -> None:
    """A write at every node, with any outcome."""

    async def write(node: str) -> None:
        with suppress(NotSent, Lost):
            session = await cluster.connect(node)
            await session.request(Put(node, b"value", "all"), TRAFFIC_S)
            await session.close()

    with trio.move_on_after(TRAFFIC_S):
        async with trio.open_nursery() as nursery:
            for node in NODES:
                nursery.start_soon(write, node)


def _cluster(made: Lab, needs: frozenset[HostNeed]) -> HostCluster:
    provider = GivenHosts(made.hosts)
    store = Store()
    store.adapt(Plan(nodes=NODES, replication=REPLICATION))
    return HostCluster(provider, NODES, 0, HostedDatabase(store), silence_s=SILENCE_S, needs=needs)


async def _set_up(cluster: HostCluster) -> None:
    with tempfile.TemporaryDirectory() as directory:
        await cluster.setup(Path(directory))


def _since(began: float) -> float:
    return (time.perf_counter() - began) * 1000


def _ms(taken: list[float]) -> str:
    return f"{median(taken):,.0f}"
