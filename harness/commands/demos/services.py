"""Runs one shop as a monolith, as two copies of that monolith, and as three services
that call each other by HTTP. All use the same functions for stock, payment and
shipping. Every process is paused once and killed once, each of the three parts
gets one new release, and each service is cut off from the others. The simulation
is reproducible by its seed.
"""

from __future__ import annotations

import re
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from rich.console import RenderableType

from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.commands.demos.base import Claim
from stormcellar.harness.commands.demos.runs import DemoOfRuns, Part, details_of
from stormcellar.harness.commands.demos.shop.parts import PIECES
from stormcellar.harness.commands.demos.shop.web import post
from stormcellar.harness.commands.demos.table import Row, Rows, legend, served, table
from stormcellar.harness.core.generators import delay, numbered, sequence, sleep
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import Generator, Source
from stormcellar.harness.core.generators.seeded import uniform_int
from stormcellar.harness.core.interfaces.calls import Answer, Refused
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.nemesis.compose import Nemesis, make_faults
from stormcellar.nemesis.targets import Target
from stormcellar.systems import Client, Database, Node

SHOP: Final = "stormcellar.harness.commands.demos.shop"
SERVICES: Final = ("stock", "payment", "shipping")
RATE: Final = 10.0
"""Orders per second."""
CALM_S: Final = 1.0
"""After each fault."""
FAULTS_S: Final = {"partition": 2.5, "pause": 2.5, "kill": 2.5, "stop": 1.0}
"""The duration of each fault, by the operation that injects it."""
DESIGNS: Final = {"program": 1, "copies": 2, "services": 3}
"""The number of nodes."""
TITLES: Final = {"program": "monolith", "copies": "two copies", "services": "services"}
HANDLED: Final = ("retries", "duplicates", "refunds", "interrupted")
"""The partial failures, as the services name them in their logs."""
DEFECTS: Final = {
    "oversold": "the stock is never negative",
    "paid_twice": "no order is paid twice",
    "unsettled": "each paid order is shipped or refunded",
    "misreported": "accepted orders are shipped, and refused ones are not",
}
"""The promise that each kind of defect breaks."""
LEGEND: Final = """\
pause, kill: every process is hit once, so a design with more processes is hit more often
restart: each part gets one release, which restarts every process that contains the part
partition: only the services have a network between their parts
per s: orders served per second; refused: orders that were turned down or got no response
outage: the longest time without a served order
retries: orders for which one service had to repeat a request to another
"""


class ShopClient(Client):
    async def order(self, order: Any) -> Answer:
        """Like a load balancer, it tries the other copy if one refuses the connection. That is safe,
        because nothing has been sent."""
        entrances = list(self.nodes[:1] if len(self.nodes) == len(SERVICES) else self.nodes)
        node, *others = sorted(entrances, key=lambda each: each.name != self.node.name)
        try:
            answer = await post(node.address, "/order", order)
        except ConnectionRefusedError:
            if not others:
                raise
            (node,) = others
            answer = await post(node.address, "/order", order)
        if answer != "accepted":
            raise Refused(answer)
        return Answer(None, via=node.name)

    def read(self) -> dict[str, list[Any]]:
        """The rows of all tables, once every order has ended."""
        found = defaultdict[str, list[Any]](list)
        for database in dict.fromkeys(database_of(node, self.nodes) for node in self.nodes):
            with closing(sqlite3.connect(database)) as db:
                for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                    found[name] += db.execute(f"SELECT * FROM {name}").fetchall()
        if any(state in ("reserved", "paid") for *_, state in found["orders"]):
            raise Refused("orders are in progress")
        return found


def database_of(node: Node, nodes: Sequence[Node]) -> str:
    """Each service has its own database, while the copies of the monolith share one."""
    return f"{(node if len(nodes) == len(SERVICES) else nodes[0]).data}/shop.db"


class Shop(Database):
    """Three services on three nodes, and otherwise a copy of the monolith on each node."""

    client = ShopClient
    every_node_serves = True

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        program, own = (*node.python, "-m"), (node.address, database_of(node, nodes))
        if len(nodes) != len(SERVICES):
            return {"shop": (*program, f"{SHOP}.one_program", *own)}
        service = SERVICES[[other.name for other in nodes].index(node.name)]
        others = [other.address for other in nodes[1:]] if service == "stock" else []
        return {service: (*program, f"{SHOP}.three_services", service, *own, *others)}


class Orders(Workload):
    name = "orders"

    def generator(self, seed: int) -> Generator:
        def order(number: int) -> Op:
            item = "cup" if uniform_int(seed, 10, number) else "lamp"
            return Op(f="order", value={"id": number, "item": item, "price": 20})

        return delay(1 / RATE, numbered(order))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return AskAll([Op(f="read")])

    def checkers(self) -> list[Checker]:
        return [Ledgers()]


class Ledgers:
    """Judges the tables at the end. `details`: the orders with each defect."""

    name = "ledgers"

    def check(self, history: list[Op]) -> Verdict:
        reads = [op.value for op in history if op.f == "read" and op.type == "ok"]
        if not reads:
            return Verdict(self.name, Status.VACUOUS, "no client read the tables at the end")
        charges = Counter([order for order, amount in reads[-1]["payments"] if amount > 0])
        refunds = Counter([order for order, amount in reads[-1]["payments"] if amount < 0])
        shipped = Counter([order for (order,) in reads[-1]["shipments"]])
        left, oversold = Counter(PIECES), []
        for order, item, pieces in reads[-1]["stock"]:
            left[item] -= pieces
            oversold += [order] * (left[item] < 0)
        accepted = {
            op.value["id"]: op.type == "ok" for op in history if op.f == "order" and op.type in ("ok", "fail")
        }
        defects = {
            "oversold": oversold,
            "paid_twice": [order for order, count in charges.items() if count > 1],
            "unsettled": [
                order for order in charges | shipped if charges[order] != refunds[order] + shipped[order]
            ],
            "misreported": [order for order, was in accepted.items() if was != (order in shipped)],
        }
        found = "; ".join([f"{name}: orders {orders}" for name, orders in defects.items() if orders])
        status = Status.INVALID if found else Status.VALID
        return Verdict(self.name, status, found or f"{len(shipped)} orders are paid and shipped", defects)


class InTurn(Nemesis):
    """Injects one fault after the other, on one process at a time.

    The comparison is fair if every process is equally likely to fail, and every design gets the same
    releases. So a crash hits each process once, but the release of a part restarts each process that
    contains it. Each fault gets the same span of time in all designs, so that their shares compare."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(make_faults(plan.fault_specs, plan.nodes))
        self._nodes = plan.nodes

    def generator(self, interval_s: float, seed: int) -> Generator:
        steps: list[Source] = [sleep(4 * CALM_S)]
        for fault in self.faults:
            (f,) = FAULTS_S.keys() & fault.requested.begins
            is_release = f == "stop"
            rounds = len(SERVICES) if is_release and len(self._nodes) < len(SERVICES) else 1
            targets = self._nodes * rounds
            for node in targets:
                strike = fault.aim(f, Target(node, [node]), seed)
                steps += [strike, sleep(FAULTS_S[f]), fault.healing(), sleep(CALM_S)]
            turns = len(SERVICES) * (DESIGNS["copies"] if is_release else 1)
            steps += [sleep(FAULTS_S[f] + CALM_S)] * (turns - len(targets))
        return sequence(*steps)


def measure(labels: Row, run: RunSummary) -> Iterator[Row]:
    """A row for each fault, with the orders from its first injection until the next fault. `outage_s`: the
    longest time without a served order. The last figures are numbers of orders with each of `HANDLED` and
    `DEFECTS`; the latter are unknown if the tables could not be read."""
    logs = "".join([log.read_text() for log in run.run_dir.glob("nodes/*.log")])
    handled = {name: [*map(int, re.findall(rf"^{name} (\d+)$", logs, re.MULTILINE))] for name in HANDLED}
    found = {**dict.fromkeys(DEFECTS), **details_of(run, Ledgers), **handled}
    orders = defaultdict[str, list[OpPair]](list)
    for order in pair(run.history):
        before = [entry.fault for entry in run.entries if entry.intended_s * 1e9 <= order.invoke.time]
        if order.f == "order" and order.error != "sold out":
            orders[before[-1] if before else "none"].append(order)
    for fault, own in orders.items():
        ids = {order.invoke.value["id"] for order in own}
        times = sorted([order.completion.time for order in own if order.completion and order.outcome == "ok"])
        moments = sorted([own[0].invoke.time, *times, own[-1].invoke.time])
        yield {
            "fault": fault,
            "effects": sum(bool(entry.observed) for entry in run.entries if entry.fault == fault),
            "orders": served(own),
            "refused": sum(order.outcome != "ok" for order in own),
            "per_s": len(times) * 1e9 / (own[-1].invoke.time - own[0].invoke.time),
            "outage_s": max([b - a for a, b in pairwise(moments)]) / 1e9,
            **{name: None if kind is None else len(ids.intersection(kind)) for name, kind in found.items()},
        }


def lines(module: str) -> int:
    """The number of lines in a module of the shop, without blank ones."""
    text = Path(__file__).with_name("shop").joinpath(f"{module}.py").read_text()
    return sum(map(bool, text.splitlines()))


def show(rows: Rows) -> Iterator[RenderableType]:
    yield "To survive crashes and releases, run two copies of a monolith before you split it into services."
    for design, own in rows.by("design").items():
        quiet, kill, restart = (own.where(fault=fault)[0] for fault in ("none", "kill", "restart"))
        yield (
            f"  {TITLES[design].capitalize() + ':':<12}an order takes {quiet['orders'].p50_ms:.1f} ms; "
            f"crashes cost {counted(kill['refused'], 'order')}, and releases cost {restart['refused']}."
        )
    extra, common = lines("partial_failures"), lines("parts")
    retries, duplicates, refunds, interrupted = (sum(rows.column(name)) for name in HANDLED)
    yield f"The services need {extra} lines for partial failures, on top of {common} for the shop itself."
    yield (
        f"They retried {retries} orders, ignored duplicates of {duplicates}, refunded {refunds}, "
        f"and resumed {interrupted} after a crash."
    )
    yield ""
    by_fault = [row | {"design": TITLES[row["design"]]} for own in rows.by("fault").values() for row in own]
    latency = "p50_ms=orders.p50_ms:.1f p99_ms=orders.p99_ms:.0f"
    figures = f"served=orders.percent per_s:.1f {latency} refused outage_s:.1f retries"
    yield table(f"{RATE:g} orders per second, by fault and design", by_fault, "fault design", figures)
    yield legend(LEGEND)


def claims(rows: Rows) -> Iterator[Claim]:
    yield Rows([row for row in rows if row["fault"] != "none"]).every("each fault took effect", "effects")
    for defect, text in DEFECTS.items():
        yield rows.none(text, defect, "orders.asked")
    for text, fault, figure, ascending in (
        ("an order takes longer in three services", "none", "orders.p50_ms", "program services"),
        (
            "crashes cost two copies the fewest orders, and services the most",
            "kill",
            "refused",
            "copies program services",
        ),
        (
            "releases cost two copies the fewest orders, and one monolith the most",
            "restart",
            "refused",
            "copies services program",
        ),
    ):
        found = [rows.where(fault=fault, design=design).column(figure)[0] for design in ascending.split()]
        yield Claim(text, ", ".join(f"{each:g}" for each in found), all(a < b for a, b in pairwise(found)))
    services = rows.where(design="services")
    yield services.where(fault="partition").some("partitions refuse orders", "refused", "orders.asked")
    yield services.some("repeated requests are recognized", "duplicates", "retries")
    yield services.some("late payments are refunded", "refunds", "orders.asked")


def parts() -> Iterator[Part]:
    for design, count in DESIGNS.items():
        faults = ("kill", "pause", *["partition"] * (design == "services"), "restart")
        settings = {"nodes": node_names(count), "replication": count, "faults": faults}
        yield Part(design, {"design": design}, settings)


DEMO: Final = DemoOfRuns(
    "services",
    "a monolith, two copies of it, and three services under faults",
    __doc__,
    len(SERVICES),
    {
        "system": f"{__name__}:Shop",
        "workload": Orders.name,
        "time_limit_s": 120.0,
        "concurrency": 30,
        "rate": 10_000.0,
        "op_timeout_s": 4.0,
        **lookup.facts(Shop()),
    },
    [*parts()],
    lambda labels, plan: Orders(),
    measure,
    show,
    claims,
    lambda labels, plan: InTurn(plan),
    ("sim", "local"),
)
