"""Stages an incident that you solve with metrics and logs. For a few seconds, one
node of a simulated store has a problem, and writes fail at every node. By the
time you look, everything works again.

The demo writes each node's Prometheus metrics and its log to runs/demo-metrics/.
Find out which node it was, what happened to it, and when. The seed chooses the
node and the time, and --assert prints the solution.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from prometheus_client.parser import text_string_to_metric_families
from rich.console import RenderableType

from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, Shown
from stormcellar.harness.commands.demos.table import Row, Rows, legend, table
from stormcellar.harness.core.plan.plan import node_names
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, create_run_dir
from stormcellar.harness.core.world.world import MS, SECOND
from stormcellar.store.core.machine import Effect, FromClient, Happened, Input, Reply
from stormcellar.store.core.messages import Get, Put
from stormcellar.store.core.node import Node
from stormcellar.store.web.metrics import PREFIX, Metrics, exposition

NODES: Final = node_names(5)
KEYS: Final = 100
RUN_NS: Final = 15 * SECOND
INCIDENT_NS: Final = 4 * SECOND
PAUSE_NS: Final = 50 * MS
TIMEOUT_S: Final = 0.5
LATE_S: Final = 1.0
"""A node notices a change of its disk at its next write, which is sooner than this."""
LEGEND: Final = """\
puts, gets, failed: totals since the node started, from the counter stormcellar_requests_total
disk full, partitioned: gauges, which show only the present
"""


class Incident(NamedTuple):
    """The disk of `node` was full between these two times."""

    node: str
    from_s: float
    until_s: float


def metered(metrics: Mapping[str, Metrics]) -> type[Node]:
    """Nodes that count their requests and events, as the runtime of a real node does."""

    class Metered(Node):
        def step_all(self, events: Sequence[Input], now: int, wall: int) -> list[Effect]:
            own = metrics[self.name]
            for event in events:
                if isinstance(event, FromClient):
                    own.asked(event.client, event.request, now)
            effects = super().step_all(events, now, wall)
            for effect in effects:
                if isinstance(effect, Reply):
                    own.answered(effect.client, effect.response, now)
                elif isinstance(effect, Happened):
                    own.happened(effect.kind)
            return effects

    return Metered


def stage(seed: int, run_dir: RunDir) -> Incident:
    """Plays the incident, and leaves the metrics and the log of each node in `run_dir`."""
    metrics = {node: Metrics() for node in NODES}
    cluster = SimCluster(NODES, 3, seed, make=metered(metrics))
    world, chance = cluster.world, cluster.world.random("incident")

    async def client(node: str) -> None:
        while world.now < RUN_NS:
            session, key = await cluster.connect(node), f"key{chance.randrange(KEYS)}"
            await session.request(Put(key, b"value", "all"), TIMEOUT_S)
            await session.request(Get(key, "one"), TIMEOUT_S)
            await world.sleep(PAUSE_NS)

    async def main() -> Incident:
        await cluster.setup(run_dir.path)
        culprit, delay_ns = chance.choice(NODES), chance.randrange(2 * SECOND, 7 * SECOND)
        for node in NODES:
            world.spawn(client(node), lambda _: None)
        await world.sleep(delay_ns)
        await cluster.fill((culprit,))
        from_ns = world.now
        await world.sleep(INCIDENT_NS)
        await cluster.mend_disks()
        incident = Incident(culprit, from_ns / SECOND, world.now / SECOND)
        await world.sleep(RUN_NS + SECOND - world.now)
        for node in NODES:
            scraped = exposition(metrics[node], cluster.peek_status(node) or {})
            (run_dir.nodes / f"{node}.prom").write_bytes(scraped)
        await cluster.teardown()
        return incident

    return world.complete(main())


def observed(folder: Path, node: str) -> Row:
    """What the files of a node show, so that the claims rest on what the student can see."""
    families = text_string_to_metric_families((folder / f"{node}.prom").read_text(encoding="utf-8"))
    samples = [sample for family in families for sample in family.samples]
    log = (folder / f"{node}.log").read_text(encoding="utf-8")

    def total(name: str, **labels: str) -> int:
        own = [each for each in samples if each.name == PREFIX + name]
        return int(sum(each.value for each in own if each.labels.items() >= labels.items()))

    def logged_s(kind: str) -> list[float]:
        return [float(time) for time in re.findall(rf"^ *([\d.]+) {kind} ", log, re.MULTILINE)]

    puts, gets = total("requests_total", op="put"), total("requests_total", op="get")
    return {
        "node": node,
        "puts": puts,
        "failed_puts": puts - total("requests_total", op="put", outcome="ok"),
        "gets": gets,
        "failed_gets": gets - total("requests_total", op="get", outcome="ok"),
        "disk_full": total("disk_full"),
        "partitioned": total("partitioned"),
        "times_full": total("events_total", kind="disk-full"),
        "full_s": logged_s("disk-full"),
        "room_s": logged_s("disk-has-room"),
    }


def show(rows: Rows, folder: Path) -> Iterator[RenderableType]:
    yield (
        f"Users report that some writes failed a moment ago: {rows.ratio('failed_puts', 'puts')}. "
        "Everything works again now."
    )
    yield "Which node was the cause, what happened to it, and when?"
    yield ""
    yield table("The dashboard", rows, "node", "puts failed_puts gets failed_gets disk_full partitioned")
    yield legend(LEGEND)
    yield "Each node has left its metrics (NODE.prom) and its log (NODE.log) in"
    yield f"  {folder}"
    yield ""


def claims(rows: Rows, incident: Incident) -> Iterator[Claim]:
    yield rows.every("writes failed at every node, so the errors do not show the cause", "failed_puts")
    yield rows.none("no read failed", "failed_gets", "gets")
    still = sum(rows.column("disk_full"))
    yield Claim("the gauge disk_full no longer shows the problem", f"set on {still} nodes", not still)
    suspects = [row["node"] for row in rows if row["times_full"]]
    yield Claim(
        "the counter events_total shows a full disk on exactly one node",
        ", ".join(suspects) or "none",
        suspects == [incident.node],
    )
    (row,) = rows.where(node=incident.node)
    logged = [*row["full_s"][:1], *row["room_s"][-1:]]
    actual = incident.from_s, incident.until_s
    yield Claim(
        "that node's log shows when the disk filled up, and when it had room again",
        " to ".join(f"{time_s:.1f} s" for time_s in logged) or "nothing",
        len(logged) == 2 and all(0 <= seen - was <= LATE_S for seen, was in zip(logged, actual, strict=True)),
    )


def run(conditions: Conditions) -> Shown:
    conditions.tell("an incident ...")
    run_dir = create_run_dir(ROOT, "demo-metrics", datetime.now(UTC))
    incident = stage(conditions.seed, run_dir)
    rows = Rows(observed(run_dir.nodes, node) for node in NODES)
    figures = {"rows": rows, "incident": incident._asdict(), "folder": str(run_dir.nodes)}
    return Shown([*show(rows, run_dir.nodes)], figures, [*claims(rows, incident)])


DEMO: Final = Demo("metrics", "an incident to solve with metrics and logs", __doc__, ("sim",), run)
