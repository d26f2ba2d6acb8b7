"""What the port for Redis' clients costs, beside the native protocol and a real Redis.

    python -m benchmarks.redis_port

Each client has its own connection to the first node, and waits for each response. `redis-benchmark` makes the
load, except for the native protocol, which only our own client speaks.
"""

from __future__ import annotations

import csv
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from statistics import median
from typing import Final, NamedTuple

import psutil
import trio

from benchmarks import redis
from benchmarks.bench_store import (
    CLUSTER,
    DISK,
    KEYS,
    ROUNDS,
    VALUE_BYTES,
    connected,
    cpu_seconds,
    free_ports,
    running_nodes,
)
from stormcellar import interrupt
from stormcellar.store.bench import Load, measure
from stormcellar.store.client import connect

NATIVE: Final = {"SET": "put", "GET": "get"}
NATIVE_S: Final = 1.5


class Case(NamedTuple):
    command: str
    clients: int
    requests: int
    pipeline: int = 1


CASES: Final = (
    Case("SET", 50, 8_000),
    Case("GET", 50, 12_000),
    Case("SET", 1, 1_000),
    Case("GET", 1, 2_000),
    Case("SET", 1, 1_000, pipeline=20),
    Case("INCR", 50, 4_000),
    Case("MSET", 4, 200),
)


class Figures(NamedTuple):
    per_second: float
    servers_us: float


async def _by_redis_benchmark(case: Case, port: int, servers: Sequence[psutil.Process]) -> Figures:
    options = f"-p {port} -t {case.command} -c {case.clients} -n {case.requests} -P {case.pipeline}"
    before_s = cpu_seconds(servers)
    done = await trio.run_process(
        f"redis-benchmark {options} -r {KEYS} -d {VALUE_BYTES} --csv".split(), capture_stdout=True
    )
    (row,) = csv.DictReader(done.stdout.decode().splitlines())
    return Figures(float(row["rps"]), (cpu_seconds(servers) - before_s) / case.requests * 1e6)


async def _natively(case: Case, port: int, servers: Sequence[psutil.Process]) -> Figures:
    load = Load(case.clients, NATIVE_S, "linearizable", {NATIVE[case.command]: 1}, KEYS, VALUE_BYTES)
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(connect("127.0.0.1", port, CLUSTER)) for _ in range(case.clients)
        ]
        before_s, began_s = cpu_seconds(servers), time.perf_counter()
        tally = (await measure(clients, load))[NATIVE[case.command]]
        requests = tally.per_second * (time.perf_counter() - began_s)
    if tally.failures:
        raise RuntimeError(f"not everything was served: {dict(tally.failures)}")
    return Figures(tally.per_second, (cpu_seconds(servers) - before_s) / requests * 1e6)


async def _measure_all(program: str) -> dict[tuple[Case, str], list[Figures]]:
    found = defaultdict(list)
    DISK.mkdir(exist_ok=True)
    our_port, their_port = free_ports(2)
    async with (
        redis.running(program, DISK, their_port) as (_, their_ids),
        running_nodes(our_port) as (ports, our_ids),
        connected(ports),
    ):
        ours, theirs = [*map(psutil.Process, our_ids)], [*map(psutil.Process, their_ids)]
        for case in CASES * ROUNDS:
            found[case, "store"].append(await _by_redis_benchmark(case, our_port, ours))
            longer = case._replace(requests=5 * case.requests)
            found[case, "Redis"].append(await _by_redis_benchmark(longer, their_port, theirs))
            if case.command in NATIVE and case.pipeline == 1:
                found[case, "native"].append(await _natively(case, ports[0], ours))
    return found


def main() -> None:
    program = redis.installed()
    if program is None:
        raise SystemExit("this benchmark needs redis-server and redis-benchmark")
    found = interrupt.run(_measure_all, program)
    medians = {name: Figures(*map(median, zip(*rounds, strict=True))) for name, rounds in found.items()}
    print("| command | clients | pipeline | store / s | Redis / s | store CPU µs | native CPU µs | ratio |")
    print("|---" * 8 + "|")
    for case in CASES:
        ours, theirs, native = medians[case, "store"], medians[case, "Redis"], medians.get((case, "native"))
        beside = (
            f"{native.servers_us:,.0f} | {ours.servers_us / native.servers_us:.2f}" if native else "- | -"
        )
        rates = f"{ours.per_second:,.0f} | {theirs.per_second:,.0f}"
        load = f"{case.command} | {case.clients} | {case.pipeline}"
        print(f"| {load} | {rates} | {ours.servers_us:,.0f} | {beside} |")


if __name__ == "__main__":
    main()
