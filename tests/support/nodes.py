"""Real node processes on loopback."""

from __future__ import annotations

import json
import random
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType

from stormcellar.store.child_node import node_command
from stormcellar.store.config import BucketConfig, NodeConfig, to_toml
from stormcellar.store.net.address import Address
from stormcellar.store.persistence.files import founding_order

ROOT = Path(__file__).resolve().parents[2]


def free_ports(count: int) -> list[int]:
    """Different ports that were free a moment ago."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [sock.getsockname()[1] for sock in sockets]
    for sock in sockets:
        sock.close()
    return ports


def cluster_port() -> int:
    """The first of several free ports in a row, with free ports 1000 and 2000 above, below the system's
    ephemeral ports."""
    while True:
        first = random.randrange(12_000, 30_000, 10)
        try:
            for port in [first + offset + node for offset in (0, 1000, 2000) for node in range(5)]:
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        return first


def command(*arguments: str) -> list[str]:
    """The command line of `kv`."""
    return [sys.executable, "-m", "store", *arguments]


def kv(
    *arguments: str, limits: Sequence[str] = (), timeout_s: float = 30
) -> subprocess.CompletedProcess[str]:
    """Runs the command `kv` to its end, with `limits` as flags of prlimit."""
    words = [*_limited(limits), *command(*arguments)]
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=timeout_s)


def _limited(limits: Sequence[str]) -> list[str]:
    return ["prlimit", *limits] if limits else []


class RealNode:
    """A process `kv node`, started by `start`."""

    def __init__(self, config: Path) -> None:
        self.config = config
        self.log = config.with_suffix(".log")
        self.ready: dict[str, str | int] = {}
        self.process: subprocess.Popen[str] | None = None

    @property
    def address(self) -> str:
        return f"{self.ready['host']}:{self.ready['port']}"

    def start(self, limits: Sequence[str] = ()) -> None:
        """Starts the node and waits until it serves."""
        words = [*_limited(limits), *node_command(self.config)]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line, self.log.read_text()
        self.ready = json.loads(line)

    def end(self, number: signal.Signals) -> int:
        """Sends the signal, waits, and returns the exit status."""
        assert self.process is not None
        self.process.send_signal(number)
        return self.wait()

    def wait(self) -> int:
        assert self.process is not None
        status = self.process.wait(10)
        for pipe in (self.process.stdin, self.process.stdout):
            if pipe is not None:
                pipe.close()
        return status


@contextmanager
def real_nodes(
    directory: Path, count: int, buckets: Mapping[str, BucketConfig] = MappingProxyType({}), **keys
) -> Iterator[list[RealNode]]:
    """Running nodes n1, n2, ... of the cluster "demo", killed at the end. `keys` are for their
    configuration."""
    names = [f"n{number}" for number in range(1, count + 1)]
    ports = dict(zip(names, free_ports(count), strict=True))
    peers = {name: Address("127.0.0.1", port) for name, port in ports.items()}
    nodes = []
    for name in names:
        config = directory / f"{name}.toml"
        node = NodeConfig(
            name=name,
            cluster="demo",
            listen=peers[name],
            data=Path(name),
            peers=peers,
            buckets=dict(buckets),
            **keys,
        )
        config.write_text(to_toml(node))
        founding_order(directory / name).touch()
        nodes.append(RealNode(config))
    try:
        for node in nodes:
            node.start()
        yield nodes
    finally:
        for node in nodes:
            if node.process is not None and node.process.poll() is None:
                node.end(signal.SIGKILL)
