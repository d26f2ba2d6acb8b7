"""Transfers between accounts on three real nodes that sync to disk, and on three of etcd, if it is installed.

A transfer reads two random accounts in one transaction, and changes both in another, on condition that they
are as read. If not, it begins again, so its time includes all attempts.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

import psutil
import trio
from rich import box
from rich.table import Table

from benchmarks import etcd
from benchmarks.bench_store import DISK, connected, cpu_seconds, free_ports, running_nodes
from benchmarks.grpc import decoded, encoded, fields
from stormcellar import interrupt
from stormcellar.store.bench import quantile
from stormcellar.store.client import Access, Cluster, Mismatch

ACCOUNTS: Final = (10, 10_000)
CLIENTS: Final = 16
WARM_UP_S: Final = 1.0
SECONDS: Final = 8.0
BALANCE: Final = 1_000
TIMEOUT_S: Final = 30.0

Balances = Mapping[str, int]


class Bank(Protocol):
    """The accounts in one database."""

    async def fill(self, balances: Balances) -> None: ...

    async def read(self, accounts: Sequence[str]) -> Balances: ...

    async def change(self, before: Balances, after: Balances) -> bool:
        """False: an account was not as `before`."""
        ...


class Store:
    def __init__(self, store: Cluster) -> None:
        self._store = store

    async def fill(self, balances: Balances) -> None:
        async with trio.open_nursery() as nursery:
            for key, value in balances.items():
                nursery.start_soon(self._store.put, key, b"%d" % value)

    async def read(self, accounts: Sequence[str]) -> Balances:
        values = await self._store.transact([Access("read", key) for key in accounts], timeout_s=TIMEOUT_S)
        return {key: int(value or 0) for key, value in zip(accounts, values, strict=True)}

    async def change(self, before: Balances, after: Balances) -> bool:
        steps = [Access("expect", key, b"%d" % value) for key, value in before.items()]
        steps += [Access("write", key, b"%d" % value) for key, value in after.items()]
        try:
            await self._store.transact(steps, timeout_s=TIMEOUT_S)
        except Mismatch:
            return False
        return True


class Etcd:
    """Messages by their numbers in etcd's rpc.proto."""

    def __init__(self, leader: etcd.Etcd) -> None:
        self._leader = leader

    async def fill(self, balances: Balances) -> None:
        await self._transact([(2, _put(key, value)) for key, value in balances.items()])

    async def read(self, accounts: Sequence[str]) -> Balances:
        gets = [(2, encoded([(1, encoded([(1, key.encode())]))])) for key in accounts]
        answer = await self._transact(gets)
        found = [decoded(decoded(response)[1])[2] for number, response in fields(answer) if number == 3]
        return {key: int(decoded(pair)[5]) for key, pair in zip(accounts, found, strict=True)}

    async def change(self, before: Balances, after: Balances) -> bool:
        is_value = b"\x10\x03"
        compares = [
            (1, is_value + encoded([(3, key.encode()), (7, b"%d" % value)])) for key, value in before.items()
        ]
        answer = await self._transact([*compares, *[(2, _put(key, value)) for key, value in after.items()]])
        return bool(decoded(answer).get(2))

    async def _transact(self, parts: list[tuple[int, bytes]]) -> bytes:
        return await self._leader.call("/etcdserverpb.KV/Txn", encoded(parts), TIMEOUT_S)


def _put(key: str, value: int) -> bytes:
    return encoded([(2, encoded([(1, key.encode()), (2, b"%d" % value)]))])


class Figures(NamedTuple):
    """`attempts`: those for each transfer. `fewest`: the transfers of the client that had the fewest.
    `cpu_ms`: CPU time of all servers and the client for a transfer."""

    per_second: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    attempts: float
    fewest: int
    cpu_ms: float


async def measure(bank: Bank, accounts: int, processes: Sequence[int]) -> Figures:
    names = [f"account/{number:05}" for number in range(accounts)]
    for at in range(0, accounts, 50):
        await bank.fill(dict.fromkeys(names[at : at + 50], BALANCE))
    latencies_ms: list[float] = []
    done = [0] * CLIENTS
    attempts = every = 0
    running = [psutil.Process(process) for process in (*processes, os.getpid())]
    cpu_s = cpu_seconds(running)
    start = time.perf_counter() + WARM_UP_S
    end = start + SECONDS

    async def client(number: int) -> None:
        nonlocal attempts, every
        draw = random.Random(number)
        while (begun := time.perf_counter()) < end:
            pair, amount = draw.sample(names, 2), draw.randint(1, 5)
            changed = False
            while not changed:
                attempts += begun >= start
                before = await bank.read(pair)
                after = {pair[0]: before[pair[0]] - amount, pair[1]: before[pair[1]] + amount}
                changed = await bank.change(before, after)
            every += 1
            if begun >= start:
                latencies_ms.append(1000 * (time.perf_counter() - begun))
                done[number] += 1

    async with trio.open_nursery() as nursery:
        for number in range(CLIENTS):
            nursery.start_soon(client, number)
    seconds = time.perf_counter() - start
    latencies_ms.sort()
    p50, p99, longest = [quantile(latencies_ms, q) or 0.0 for q in (0.5, 0.99, 1)]
    cpu_ms = 1000 * (cpu_seconds(running) - cpu_s) / every
    attempts_each = attempts / len(latencies_ms)
    return Figures(len(latencies_ms) / seconds, p50, p99, longest, attempts_each, min(done), cpu_ms)


async def _measure_all() -> list[tuple[int, str, Figures]]:
    DISK.mkdir(exist_ok=True)
    rows = []
    async with running_nodes() as (ports, processes), connected(ports) as store:
        for accounts in ACCOUNTS:
            rows.append((accounts, "store", await measure(Store(store), accounts, processes)))
    if (server := etcd.installed()) is not None:
        async with etcd.running(server, DISK, free_ports(6)) as (leader, processes):
            for accounts in ACCOUNTS:
                rows.append((accounts, "etcd", await measure(Etcd(leader), accounts, processes)))
    return sorted(rows, key=lambda row: row[0])


def table() -> Table:
    rows = interrupt.run(_measure_all)
    result = Table(title=f"Transfers between accounts: 3 nodes, {CLIENTS} clients", box=box.MARKDOWN)
    headings = (
        "accounts",
        "of",
        "transfers / s",
        "p50 ms",
        "p99 ms",
        "max ms",
        "attempts",
        "fewest",
        "CPU ms",
    )
    for heading in headings:
        result.add_column(heading, justify="left" if heading == "of" else "right", no_wrap=True)
    for accounts, of, (rate, *times, attempts, fewest, cpu_ms) in rows:
        shown = [f"{time:.0f}" for time in times]
        result.add_row(
            f"{accounts:,}", of, f"{rate:,.0f}", *shown, f"{attempts:.1f}", str(fewest), f"{cpu_ms:.1f}"
        )
    return result
