"""The store under the loads that its port for Redis' clients is meant for.

python -m benchmarks.redis_uses hot-key    clients of all nodes increment one key
python -m benchmarks.redis_uses failover   the node of a client with Sentinels is killed
python -m benchmarks.redis_uses sessions   half an hour of keys that each live for ten seconds
"""

from __future__ import annotations

import argparse
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count
from statistics import median
from typing import Final, NamedTuple

import psutil
import redis
import trio
from redis.sentinel import Sentinel

from benchmarks.bench_store import CLUSTER, DISK, ROUNDS, connected, cpu_seconds, free_ports, running_nodes
from stormcellar import interrupt
from stormcellar.store.client import connect
from stormcellar.store.core.messages import Scan, Scanned

HOT_CLIENTS: Final = (3, 8, 32)
INCREMENTS_EACH: Final = 300
SESSIONS_PER_SECOND: Final = 100
SESSION_S: Final = 10
SESSION_MINUTES: Final = 30


class Nodes(NamedTuple):
    ports: list[int]
    redis_ports: list[int]
    processes: list[psutil.Process]


@asynccontextmanager
async def _nodes() -> AsyncIterator[Nodes]:
    DISK.mkdir(exist_ok=True)
    redis_ports = free_ports(3)
    async with running_nodes(*redis_ports) as (ports, ids):
        async with connected(ports):
            pass
        yield Nodes(ports, redis_ports, [*map(psutil.Process, ids)])


async def _increment(ports: Sequence[int], clients: int, key: str) -> None:
    """`redis-benchmark` fails at the first error."""
    async with trio.open_nursery() as nursery:
        for number, port in enumerate(ports):
            here = len(range(number, clients, len(ports)))
            command = f"redis-benchmark -p {port} -c {here} -n {here * INCREMENTS_EACH} -q INCR {key}"
            nursery.start_soon(partial(trio.run_process, command.split(), capture_stdout=True))


async def hot_key() -> None:
    print("| clients | increments / s | CPU µs |\n|--:|--:|--:|")
    async with _nodes() as nodes:
        for clients in HOT_CLIENTS:
            rates, costs_us, increments = [], [], clients * INCREMENTS_EACH
            for number in range(ROUNDS):
                key = f"hits-{clients}-{number}"
                before_s, began_s = cpu_seconds(nodes.processes), time.perf_counter()
                await _increment(nodes.redis_ports, clients, key)
                rates.append(increments / (time.perf_counter() - began_s))
                costs_us.append((cpu_seconds(nodes.processes) - before_s) / increments * 1e6)
                with redis.Redis(port=nodes.redis_ports[0]) as client:
                    if (total := client.get(key)) != b"%d" % increments:
                        raise RuntimeError(f"{key} holds {total!r} after {increments} increments")
            print(f"| {clients} | {median(rates):,.0f} | {median(costs_us):,.0f} |")


async def failover() -> None:
    """The client is configured as in the manual."""
    for _ in range(ROUNDS):
        async with _nodes() as nodes:
            addresses = [("127.0.0.1", port) for port in nodes.redis_ports]
            sentinels = Sentinel(addresses, sentinel_kwargs={"socket_timeout": 1, "retry": None})  # type: ignore[no-untyped-call]
            client = sentinels.master_for("stormcellar", socket_timeout=5)  # type: ignore[no-untyped-call]
            client.incr("hits")
            nodes.processes[0].kill()
            began_s = time.perf_counter()
            while True:
                with suppress(redis.RedisError):
                    client.incr("hits")
                    break
            print(f"the next write succeeded after {time.perf_counter() - began_s:.2f} s")


async def sessions() -> None:
    print("| minute | memory of the largest node, MB | keys examined for the first session |\n|--:|--:|--:|")
    async with _nodes() as nodes:
        clients = [redis.Redis(port=port) for port in nodes.redis_ports]
        began_s = trio.current_time()
        for number in count(1):
            await trio.sleep_until(began_s + number / SESSIONS_PER_SECOND)
            clients[number % len(clients)].set(f"session/{number:09}", bytes(200), ex=SESSION_S)
            minute, rest = divmod(number, 60 * SESSIONS_PER_SECOND)
            if not rest:
                memory_mb = max([process.memory_info().rss for process in nodes.processes]) / 1e6
                print(f"| {minute} | {memory_mb:.1f} | {await _scan_cost(nodes.ports[0]):,} |", flush=True)
            if minute == SESSION_MINUTES:
                return


async def _scan_cost(port: int) -> int:
    async with connect("127.0.0.1", port, CLUSTER) as connection:
        scanned = await connection.exchange(Scan("session/", "", 1, "linearizable"), 30)
    assert isinstance(scanned, Scanned), scanned
    return scanned.cost["keys_examined"]


LOADS: Final = {"hot-key": hot_key, "failover": failover, "sessions": sessions}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.redis_uses")
    parser.add_argument("load", choices=LOADS)
    interrupt.run(LOADS[parser.parse_args().load])


if __name__ == "__main__":
    main()
