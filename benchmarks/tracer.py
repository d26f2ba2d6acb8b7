"""The throughput of servers under the tracer while no step is armed, as a share of that without it.

Two copies of each server run side by side, one of them traced, and take turns under their own benchmark
programs. So a change in the machine's load meets both. Needs Linux; servers that are missing are left out.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from statistics import median, quantiles
from tempfile import TemporaryDirectory
from typing import NamedTuple

from rich.table import Table

from stormcellar.harness.definitions.database.running_database import command_as
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.tracer import Tracer

TURNS = 15
CLIENTS = (1, 16)
POSTGRES = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)), Path("/missing"))
USER = "postgres" if os.geteuid() == 0 else "root"


class Server(NamedTuple):
    """`command` prepares a folder, and takes a port. `rate` takes the port and the number of clients."""

    name: str
    program: str
    command: Callable[[Path, int], Sequence[str]]
    rate: Callable[[int, int], float]


def table() -> Table:
    result = Table(title=f"Writes a second, each synced; medians of {TURNS} turns")
    for heading in ("server", "clients", "untraced", "traced", "share", "quartiles of the share"):
        result.add_column(heading, justify="right")
    for server in SERVERS:
        if not shutil.which(server.program):
            continue
        with _running(server, is_traced=False) as plain, _running(server, is_traced=True) as traced:
            for clients in CLIENTS:
                turns = [(server.rate(plain, clients), server.rate(traced, clients)) for _ in range(TURNS)]
                low, middle, high = quantiles([second / first for first, second in turns])
                rates = [f"{median(side):,.0f}" for side in zip(*turns, strict=True)]
                result.add_row(server.name, str(clients), *rates, f"{middle:.2f}", f"{low:.2f} to {high:.2f}")
    return result


@contextmanager
def _running(server: Server, is_traced: bool) -> Iterator[int]:
    with ExitStack() as stack:
        folder, port = Path(stack.enter_context(TemporaryDirectory())), _free_port()
        words = ["/usr/bin/env", *server.command(folder, port)]
        if is_traced:
            tracer = Tracer(str(folder), ["n1"])
            stack.callback(tracer.end)
            words = [*tracer.launcher(), *words]
        log = stack.enter_context((folder / "log").open("wb"))
        process = stack.enter_context(subprocess.Popen(words, stdout=log, stderr=log, cwd=folder))
        stack.callback(process.terminate)
        if not wait_until(lambda: _serves(server, port), 60, 0.2):
            raise RuntimeError(f"{server.name} does not serve: {(folder / 'log').read_text()}")
        yield port


def _serves(server: Server, port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port)).close()
        return server.rate(port, 1) > 0
    except (OSError, subprocess.CalledProcessError):
        return False


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def _figure(pattern: str, command: str, given: str = "") -> float:
    output = subprocess.run(command.split(), input=given, capture_output=True, text=True, check=True).stdout
    return float(re.findall(pattern, output)[-1])


def _redis(folder: Path, port: int) -> Sequence[str]:
    return f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always".split()


def _redis_rate(port: int, clients: int) -> float:
    command = f"redis-benchmark -p {port} -c {clients} -n {400 * clients} -t set -q"
    return _figure(r"([\d.]+) requests per second", command)


def _postgres(folder: Path, port: int) -> Sequence[str]:
    if USER != "root":
        shutil.chown(folder, USER)
    initdb = command_as(USER, f"{POSTGRES}/initdb --no-sync -U bench data")
    subprocess.run(initdb, cwd=folder, capture_output=True, check=True)
    return command_as(USER, f"{POSTGRES}/postgres -D data -h 127.0.0.1 -p {port} -k {folder}")


def _postgres_rate(port: int, clients: int) -> float:
    command = f"{POSTGRES}/pgbench -h 127.0.0.1 -p {port} -U bench -n -c {clients} -T 1 -f - postgres"
    return _figure(r"tps = ([\d.]+)", command, "SELECT pg_logical_emit_message(true, 'a', 'b');")


def _etcd(folder: Path, port: int) -> Sequence[str]:
    url, peers = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{_free_port()}"
    return f"etcd --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {peers}".split()


def _etcd_rate(port: int, clients: int) -> float:
    def write(_: int) -> int:
        connection, count = HTTPConnection("127.0.0.1", port), 0
        while time.monotonic() < until_s:
            connection.request("POST", "/v3/kv/put", b'{"key": "YQ==", "value": "Yg=="}')
            count += b"revision" in connection.getresponse().read()
        connection.close()
        return count

    until_s = time.monotonic() + 0.5
    with ThreadPoolExecutor(clients) as pool:
        return sum(pool.map(write, range(clients))) / 0.5


SERVERS = (
    Server("Redis", "redis-benchmark", _redis, _redis_rate),
    Server("PostgreSQL", f"{POSTGRES}/pgbench", _postgres, _postgres_rate),
    Server("etcd", "etcd", _etcd, _etcd_rate),
)
