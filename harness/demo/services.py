"""Takes orders with one program, and with three services that call each other by
HTTP. Both use the same functions for stock, payment and shipping. The process of
each part is killed, paused, cut off from the others, and restarted with a new
version. Shows when to use which. The simulation is reproducible by its seed.
"""

from __future__ import annotations

import re
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from itertools import cycle, pairwise
from pathlib import Path
from typing import Any, Final

from rich.console import RenderableType

from stormcellar.checkers.history import Op, Operation, pair
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.analysis.summary import RunSummary
from stormcellar.harness.calls import Refused
from stormcellar.harness.demo.base import Claim
from stormcellar.harness.demo.runs import DemoOfRuns, Part, details_of
from stormcellar.harness.demo.shop.parts import PIECES
from stormcellar.harness.demo.shop.web import post
from stormcellar.harness.demo.table import Row, Rows, legend, served, table
from stormcellar.harness.generators import delay, numbered, sequence, sleep
from stormcellar.harness.generators.final import AskAll
from stormcellar.harness.generators.generator import Generator, Source
from stormcellar.harness.generators.seeded import uniform_int
from stormcellar.harness.plan import Plan, node_names
from stormcellar.harness.systems import lookup
from stormcellar.harness.workload import Workload
from stormcellar.nemesis.compose import Nemesis, make_faults
from stormcellar.nemesis.targets import Target
from stormcellar.systems import Client, Database, Node

SHOP: Final = "stormcellar.harness.demo.shop"
SERVICES: Final = ("stock", "payment", "shipping")
RATE: Final = 10.0
"""Orders per second."""
CALM_S: Final = 1.0
"""After each fault."""
FAULTS_S: Final = {"partition": 2.5, "pause": 2.5, "kill": 2.5, "stop": 1.0}
"""The duration of each fault, by the operation that injects it."""
DESIGNS: Final = {"program": 1, "services": 3}
"""The number of nodes."""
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
per s: served orders in a second; refused: also those without an answer
outage: the longest time without a served order
retries: orders with a repeated request between services
restart: each part gets a new version; partition: one program has no network between its parts
"""


class ShopClient(Client):
    async def order(self, order: Any) -> None:
        answer = await post(self.nodes[0].address, "/order", order)
        if answer != "accepted":
            raise Refused(answer)

    def read(self) -> dict[str, list[Any]]:
        """The rows of all tables, once every order has ended."""
        found = defaultdict[str, list[Any]](list)
        for node in self.nodes:
            with closing(sqlite3.connect(f"{node.data}/shop.db")) as db:
                for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                    found[name] += db.execute(f"SELECT * FROM {name}").fetchall()
        if any(state in ("reserved", "paid") for *_, state in found["orders"]):
            raise Refused("orders are in progress")
        return found


class Shop(Database):
    """On one node it is one program, on three nodes it is three services."""

    client = ShopClient

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        program, own = (*node.python, "-m"), (node.address, f"{node.data}/shop.db")
        if len(nodes) == 1:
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
    """Strikes the process of each part in turn, with one fault after the other."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(make_faults(plan.fault_specs, plan.nodes))
        self._nodes = plan.nodes

    def generator(self, interval_s: float, seed: int) -> Generator:
        steps: list[Source] = [sleep(4 * CALM_S)]
        for fault in self.faults:
            (f,) = FAULTS_S.keys() & fault.requested.begins
            for part, node in zip(SERVICES, cycle(self._nodes), strict=False):
                strike = fault.aim(f, Target(part, [node]), seed)
                steps += [strike, sleep(FAULTS_S[f]), fault.healing(), sleep(CALM_S)]
        return sequence(*steps)


def measure(labels: Row, run: RunSummary) -> Iterator[Row]:
    """A row for each fault, with the orders from its first injection until the next fault. `outage_s`: the
    longest time between two served orders. The last figures are numbers of orders with each of `HANDLED` and
    `DEFECTS`; the latter are unknown if the tables could not be read."""
    logs = "".join([log.read_text() for log in run.run_dir.glob("nodes/*.log")])
    handled = {name: [*map(int, re.findall(rf"^{name} (\d+)$", logs, re.MULTILINE))] for name in HANDLED}
    found = {**dict.fromkeys(DEFECTS), **details_of(run, Ledgers), **handled}
    orders = defaultdict[str, list[Operation]](list)
    for order in pair(run.history):
        before = [entry.fault for entry in run.entries if entry.intended_s * 1e9 <= order.invoke.time]
        if order.f == "order" and order.error != "sold out":
            orders[before[-1] if before else "none"].append(order)
    for fault, own in orders.items():
        ids = {order.invoke.value["id"] for order in own}
        times = sorted([order.completion.time for order in own if order.completion and order.outcome == "ok"])
        yield {
            "fault": fault,
            "effects": sum(bool(entry.observed) for entry in run.entries if entry.fault == fault),
            "orders": served(own),
            "refused": sum(order.outcome != "ok" for order in own),
            "per_s": len(times) * 1e9 / (own[-1].invoke.time - own[0].invoke.time),
            "outage_s": max([later - time for time, later in pairwise(times)], default=0) / 1e9,
            **{name: None if kind is None else len(ids.intersection(kind)) for name, kind in found.items()},
        }


def lines(module: str) -> int:
    """The number of lines in a module of the shop, without blank ones."""
    text = Path(__file__).with_name("shop").joinpath(f"{module}.py").read_text()
    return sum(map(bool, text.splitlines()))


def show(rows: Rows) -> Iterator[RenderableType]:
    yield "Use one program, unless its parts must fail or change on their own."
    for name, own in zip(("One program", "Three services"), rows.by("design").values(), strict=True):
        quiet, kill, restart = (own.where(fault=fault)[0]["orders"] for fault in ("none", "kill", "restart"))
        shares = f"{kill.percent} served while parts crash, {restart.percent} with new versions"
        yield f"  {name}: {quiet.p50_ms:.1f} ms for an order; {shares}."
    extra, common = lines("partial_failures"), lines("parts")
    yield f"  The price of services: {extra} lines for partial failures, besides {common} of the parts."
    yield f"  Handled: {', '.join([f'{sum(rows.column(name))} {name}' for name in HANDLED])}."
    yield ""
    by_fault = [row for own in rows.by("fault").values() for row in own]
    latency = "p50_ms=orders.p50_ms:.1f p99_ms=orders.p99_ms:.0f"
    figures = f"served=orders.percent per_s:.1f {latency} refused outage_s:.1f retries"
    yield table(f"{RATE:g} orders/s, and each fault at each part", by_fault, "fault design", figures)
    yield legend(LEGEND)


def claims(rows: Rows) -> Iterator[Claim]:
    yield Rows([row for row in rows if row["fault"] != "none"]).every("each fault took effect", "effects")
    for defect, text in DEFECTS.items():
        yield rows.none(text, defect, "orders.asked")
    for text, fault, figure in (
        ("an order takes longer in three services", "none", "orders.p50_ms"),
        ("crashes refuse more orders in one program", "kill", "refused"),
        ("new versions refuse more orders in one program", "restart", "refused"),
    ):
        one, three = rows.where(fault=fault).column(figure)
        yield Claim(text, f"{one:.1f} and {three:.1f}", one < three if fault == "none" else one > three)
    services = rows.where(design="services")
    yield services.where(fault="partition").some("partitions refuse orders", "refused", "orders.asked")
    yield services.some("repeated requests are recognized", "duplicates", "retries")


def parts() -> Iterator[Part]:
    for design, count in DESIGNS.items():
        faults = ("kill", "pause", *["partition"] * (count > 1), "restart")
        settings = {"nodes": node_names(count), "replication": count, "faults": faults}
        yield Part(design, {"design": design}, settings)


DEMO: Final = DemoOfRuns(
    "services",
    "one program or three services, with the same faults",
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
