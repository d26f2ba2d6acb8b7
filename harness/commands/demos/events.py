"""Keeps account balances in two ways: as values that are overwritten, and as events
from which a read model computes them. Events give you an audit trail, the balance
on an earlier day, and a way to repair balances after a bug. In return, storage
grows with every change, and the read model lags behind.

Two simulated stores get the same changes on a Tuesday and on the Thursday after
it. On Thursday both programs have the same bug: they forget the fees. A partition
also cuts off the node that updates the read model.
"""

from __future__ import annotations

import inspect
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import msgspec
import trio
from rich.console import RenderableType

from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, Shown
from stormcellar.harness.commands.demos.table import Row, Rows, legend, table
from stormcellar.harness.core.interfaces.cluster import Session
from stormcellar.harness.core.plan.plan import node_names
from stormcellar.harness.core.world.clock import EPOCH_NS
from stormcellar.harness.core.world.world import MS, SECOND
from stormcellar.store.client import Operations, StoreError, project, read_rows, rebuild, streams
from stormcellar.store.client.read_models import Rows as ModelRows
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import Effect, Input, Persist
from stormcellar.store.core.messages import (
    Access,
    Body,
    Cas,
    Done,
    Found,
    Get,
    Response,
    Transact,
    Transacted,
)
from stormcellar.store.core.node import Node

NODES: Final = node_names(5)
ACCOUNTS: Final = 8
CHANGES: Final = 300
"""On each of the two days."""
PAUSE_NS: Final = 30 * MS
PARTITION_NS: Final = 6 * SECOND
BEFORE: Final = 50
"""The first events of Thursday, which come before the partition."""
TWO_DAYS_NS: Final = 2 * 86_400 * SECOND
TIMEOUT_S: Final = 5.0
SIGNS: Final = {"deposited": 1, "withdrawn": -1, "fee": -1}
MODEL: Final = "balances"
COLUMNS: Final = "bytes_kept=kept:.0f lines:d p50_ms:.1f disk_writes=writes:.1f bytes_written=bytes:.0f"
CONCLUSION: Final = (
    "Use events if you must explain or repair the past. Otherwise, plain values are simpler.",
    "  A bug corrupted {wrong_values} of {0} values for good. It also corrupted {wrong_balances} balances "
    "in the read model,",
    "  but a rebuild from the events took {rebuilt_ms:.0f} ms and left {wrong_after_rebuild} wrong.",
    "  Only the events can tell that account1 held {tuesday} on Tuesday evening.",
    "Events have two costs.",
    "  Storage grows by {2[kept]:.0f} bytes with every change, while a value is overwritten in place.",
    "  The read model lags by {usual_lag_ms:.0f} ms, and by up to {longest_lag_ms:,.0f} ms in a partition.",
)
LEGEND: Final = """\
bytes kept: the growth of the data on all three replicas together
lines: the length of the function that does the work
The last three columns describe this store, not event sourcing. This store appends an event in one
request, but needs a read and a cas to change a value. It also rewrites a stream's latest events
with every append. An append-only log would write about as many bytes as it keeps.
"""


class Change(NamedTuple):
    account: str
    type: str
    amount: int

    @property
    def difference(self) -> int:
        return SIGNS[self.type] * self.amount


# The two ways ---------------------------------------------------------------------------------------------


async def change_value(session: Session, change: Change) -> bool:
    found = await session.request(Get(change.account, "linearizable"), TIMEOUT_S)
    if not isinstance(found, Found):
        return False
    balance = int(found.value or 0) + change.difference
    cas = Cas(change.account, found.value, b"%d" % balance, "linearizable")
    return isinstance(await session.request(cas, TIMEOUT_S), Done)


async def append_event(session: Session, change: Change) -> bool:
    event = msgspec.json.encode({"type": change.type, "data": change.amount})
    step = Access("event", f"stream/{change.account}", event)
    return isinstance(await session.request(Transact((step,)), TIMEOUT_S), Transacted)


async def add_to_balance(rows: ModelRows, stream: str, event: Event) -> None:
    account = stream.removeprefix("stream/")
    rows.put(account, await rows.get(account, 0) + SIGNS[event.type] * event.data)


def lines_of(*functions: Callable[..., Any]) -> int:
    return sum([inspect.getsource(function).count("\n") for function in functions])


# The simulated store --------------------------------------------------------------------------------------


class Bank(Operations):
    """A store with the accounts. Its client's methods wait in virtual time, while other coroutines of the
    simulation go on. `balances`: the true ones."""

    def __init__(self, seed: int, write: Callable[[Session, Change], Awaitable[bool]]) -> None:
        self.written = Counter[str]()
        """The records and bytes that all nodes have written, and the bytes that they hold."""
        self.balances = Counter[str]()
        self.latencies_ms: list[float] = []
        self._write = write
        self._rng = random.Random(seed)
        self.cluster = SimCluster(NODES, 3, seed, make=self._metered())
        self.world = self.cluster.world
        with TemporaryDirectory() as logs:
            self.world.complete(self.cluster.setup(Path(logs)))
        self._session = self.world.complete(self.cluster.connect("n1"))

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        return self.world.complete(self._session.request(body, timeout_s))

    async def load(self, forgotten: str = "") -> None:
        """Makes the changes of a day, but forgets those of one type."""
        session = await self.cluster.connect("n3")
        for _ in range(CHANGES):
            account, type = (
                f"account{self._rng.randint(1, ACCOUNTS)}",
                self._rng.choice(["deposited", *SIGNS]),
            )
            change = Change(account, type, self._rng.randint(1, 9 if type == "fee" else 99))
            began = self.world.now
            if type == forgotten or await self._write(session, change):
                self.balances[account] += change.difference
                self.latencies_ms.append((self.world.now - began) / MS)
            await self.world.sleep(PAUSE_NS)

    def bill(self, way: str, before: Counter[str], lines: int) -> Row:
        """The cost of each change since `before`."""
        spent = self.written - before
        costs = {name: spent[name] / CHANGES for name in ("writes", "bytes", "kept")}
        return {"way": way, **costs, "lines": lines, "p50_ms": median(self.latencies_ms)}

    def _metered(self) -> type[Node]:
        written, held = self.written, Counter[tuple[str, str]]()

        class Metered(Node):
            def step_all(self, events: Sequence[Input], now: int, wall: int) -> list[Effect]:
                effects = super().step_all(events, now, wall)
                for effect in effects:
                    if isinstance(effect, Persist):
                        size = 0 if effect.record is None else size_of(effect.record)
                        written.update(writes=1, bytes=size, kept=size - held[self.name, effect.key])
                        held[self.name, effect.key] = size
                return effects

        return Metered


# The demo -------------------------------------------------------------------------------------------------


async def values(seed: int) -> tuple[Row, int]:
    """The bill of Tuesday, and the number of accounts that are wrong after Thursday."""
    bank = Bank(seed, change_value)
    before = bank.written.copy()
    bank.world.complete(bank.load())
    bill = bank.bill("values", before, lines_of(change_value))
    bank.world.complete(bank.load(forgotten="fee"))
    found = {account: int(await bank.get(account) or 0) for account in bank.balances}
    return bill, wrong(found, bank.balances)


async def events(seed: int) -> tuple[Rows, Row, Rows]:
    """The bills of Tuesday, the figures of Thursday, and the end of an account's audit trail."""
    bank = Bank(seed, append_event)
    world = bank.world
    before = bank.written.copy()
    world.complete(bank.load())
    bills = Rows([bank.bill("events", before, lines_of(append_event))])
    before = bank.written.copy()
    await project(bank, "stream/", MODEL, add_to_balance, until_idle=True)
    bills.append(bank.bill("read model", before, lines_of(add_to_balance)) | {"p50_ms": None})
    tuesday, tuesday_ms = bank.balances.copy(), (EPOCH_NS + world.now) // MS

    world.run_until(world.now + TWO_DAYS_NS)
    lags_ms = await thursday(bank)
    figures: Row = {"usual_lag_ms": median(lags_ms[:BEFORE]), "longest_lag_ms": max(lags_ms)}
    figures["wrong_balances"] = wrong(await model(bank), bank.balances)
    began = world.now
    await rebuild(bank, "stream/", MODEL, add_to_balance)
    figures["rebuilt_ms"] = (world.now - began) / MS
    figures["wrong_after_rebuild"] = wrong(await model(bank), bank.balances)

    then = Counter[str]()
    trail = Rows()
    for account in sorted(bank.balances):
        balance = 0
        async for event in streams.read(bank, f"stream/{account}"):
            balance += SIGNS[event.type] * event.data
            if event.time_ms <= tuesday_ms:
                then[account] = balance
            if account == "account1":
                at = f"{datetime.fromtimestamp(event.time_ms / 1000, UTC):%A %H:%M:%S}"
                trail.append({"at": at, "event": event.type, "amount": event.data, "balance": balance})
    figures |= {"events": 2 * CHANGES, "wrong_on_tuesday": wrong(then, tuesday), "tuesday": then["account1"]}
    return bills, figures, Rows(trail[-4:])


async def thursday(bank: Bank) -> list[float]:
    """Keeps the read model up to date during the changes, but without the fees. Returns the time from each
    event until the model took it in."""
    lags_ms: list[float] = []

    async def forget_fees(rows: ModelRows, stream: str, event: Event) -> None:
        lags_ms.append((EPOCH_NS + bank.world.now) / MS - event.time_ms)
        if event.type != "fee":
            await add_to_balance(rows, stream, event)

    ended: list[None] = []
    bank.world.spawn(bank.load(), ended.append)
    bank.world.spawn(partition(bank.cluster), lambda _: None)
    while True:
        is_last = bool(ended)
        with suppress(StoreError):
            await project(bank, "stream/", MODEL, forget_fees, until_idle=True)
            if is_last:
                return lags_ms
        bank.world.run_until(bank.world.now + PAUSE_NS)


async def partition(cluster: SimCluster) -> None:
    """Cuts the node of the read model off from the others for a while."""
    await cluster.world.sleep(PARTITION_NS // 2)
    others = frozenset(NODES[1:])
    await cluster.cut({"n1": others} | dict.fromkeys(others, frozenset({"n1"})))
    await cluster.world.sleep(PARTITION_NS)
    await cluster.heal()


async def model(bank: Bank) -> dict[str, int]:
    return {account: balance async for account, balance in read_rows(bank, MODEL)}


def wrong(found: Mapping[str, int], balances: Mapping[str, int]) -> int:
    """The number of wrong balances."""
    return sum([found.get(account, 0) != balance for account, balance in balances.items()])


def run(conditions: Conditions) -> Shown:
    conditions.tell("1 of 2: values ...")
    bill, wrong_values = trio.run(values, conditions.seed)
    conditions.tell("2 of 2: events ...")
    bills, figures, trail = trio.run(events, conditions.seed)
    bills.insert(0, bill)
    figures["wrong_values"] = wrong_values
    parts: list[RenderableType] = [
        *[line.format(ACCOUNTS, *bills, **figures) for line in CONCLUSION],
        "",
        table("The average cost of a change", bills, "way", COLUMNS),
        legend(LEGEND),
        table("The end of account1's audit trail", trail, "at", "event amount balance"),
    ]
    return Shown(parts, {"bills": bills, "trail": trail, **figures}, [*claims(bills, figures)])


def claims(bills: Rows, figures: Row) -> Iterator[Claim]:
    def none_wrong(text: str, figure: str) -> Claim:
        return Claim(text, f"{figures[figure]} of {ACCOUNTS} wrong", figures[figure] == 0)

    yield none_wrong("the events give every balance of last Tuesday", "wrong_on_tuesday")
    both = figures["wrong_values"], figures["wrong_balances"]
    yield Claim("a bug makes balances wrong in both ways", f"{both[0]} and {both[1]}", all(both))
    yield none_wrong("a rebuild from the events repairs them", "wrong_after_rebuild")
    lags = figures["usual_lag_ms"], figures["longest_lag_ms"]
    yield Claim(
        "the read model lags, and falls behind for as long as a partition lasts",
        f"{lags[0]:.0f} ms, and {lags[1] / 1000:.1f} s",
        0 < lags[0] < PARTITION_NS / MS <= lags[1] + PAUSE_NS / MS * 10,
    )
    value, event, _ = bills
    yield Claim(
        "storage grows with every event, but hardly with a changed value",
        f"{event['kept']:.0f} and {value['kept']:.0f} bytes",
        10 * value["kept"] < event["kept"],
    )


DEMO: Final = Demo("events", "accounts as values, and as events with a read model", __doc__, ("sim",), run)
