"""The phases on the store, through the command `kv`."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import IO, Any, Final

import trio

from benchmarks.bench_store import free_ports
from benchmarks.real_data.data import Data
from benchmarks.real_data.servers import PhaseFailed, Servers
from stormcellar.store.child_node import node_command
from stormcellar.store.cli.dump_file import entry_line, first_line, last_line
from stormcellar.store.client import BlockingCluster, StoreError, connect
from stormcellar.store.config import NodeConfig, to_toml
from stormcellar.store.core.messages import Found
from stormcellar.store.net.address import Address
from stormcellar.store.persistence.files import founding_order

CLUSTER: Final = "bench"
FIRST: Final = ("n1", "n2", "n3")
NEWCOMER, LEAVER, WIPED = "n4", "n3", "n2"
RESTORED: Final = ("r1", "r2", "r3")
MEMORY_MB: Final = 512
PROCESS_MB: Final = 250
"""What the manual allows a node beyond `memory_mb`."""
READ_S: Final = 60.0


class Store:
    def __init__(self, servers: Servers, data: Data, level: str) -> None:
        self.name = f"store, {level}"
        self.memory_limit_mb: int | None = MEMORY_MB + PROCESS_MB
        self._servers = servers
        self._folder = servers.folder
        self._data = data
        self._level = level
        self._addresses: dict[str, Address] = {}
        self._deaths_seen: Counter[str] = Counter()
        self._dump = self._folder / "dump.jsonl"
        self._start_cluster(FIRST)

    def prepare(self, phase: str) -> None:
        if phase == "load":
            self._generate_dump()
        elif phase == "rebuild" and self._has_left():
            self._servers.kill(LEAVER)
        elif phase == "restore":
            self._client.close()
            self._servers.close()
            self._start_cluster(RESTORED)

    def load(self) -> None:
        self._kv("load", str(self._dump))

    def join(self) -> None:
        self._addresses[NEWCOMER] = address = Address("127.0.0.1", *free_ports(1))
        self._configure(NEWCOMER, join=True, seeds=(self._seed,))
        self._start(NEWCOMER)
        self._servers.wait_until(lambda: bool(self._status(NEWCOMER)))
        self._kv("join", str(address))
        self._servers.wait_until(self._is_clean)

    def leave(self) -> None:
        self._kv("leave", LEAVER)
        self._servers.wait_until(self._is_clean)

    def rebuild(self) -> None:
        self._servers.kill(WIPED)
        shutil.rmtree(self._folder / WIPED)
        self._start(WIPED)
        self._servers.wait_until(lambda: bool(self._status(WIPED)))
        self._kv("join", str(self._addresses[WIPED]))
        self._servers.wait_until(lambda: self._serves(WIPED) and self._is_clean())

    def dump(self) -> None:
        with self._dump.open("wb") as file:
            self._kv("dump", output=file)

    def restore(self) -> None:
        self.load()

    def put(self, key: str, value: bytes) -> bool:
        try:
            self._client.put(key, value, self._level)
        except StoreError:
            return False
        return True

    def read(self, first: str, last: str) -> dict[str, bytes]:
        items = self._client.scan("", self._level, READ_S, page=1_000, after=first[:-1], before=last + "\0")
        return {key: found.value or b"" for key, found in items if isinstance(found, Found)}

    def take_false_deaths(self) -> int:
        """The wiped node counts, too, because it restarts long before a suspicion can expire."""
        deaths = []
        for log in self._folder.glob("*.log"):
            deaths += re.findall(r" member-dead node=(\w+)", log.read_text())
        counts = Counter(deaths)
        new, self._deaths_seen = counts - self._deaths_seen, counts
        return sum([new[name] for name in self._servers.running])

    def close(self) -> None:
        self._client.close()

    def _generate_dump(self) -> None:
        with self._dump.open("wb") as file:
            file.write(first_line([]))
            for batch in self._data.batches():
                file.writelines(
                    [entry_line(key, self._level, Found(0, value)) for key, value in batch.items()]
                )
            file.write(last_line(self._data.keys))

    def _start_cluster(self, names: tuple[str, ...]) -> None:
        ports = free_ports(len(names))
        self._addresses = {name: Address("127.0.0.1", port) for name, port in zip(names, ports, strict=True)}
        for name in names:
            self._configure(name, peers=self._addresses)
            founding_order(self._folder / name).touch()
            self._start(name)
        self._servers.wait_until(lambda: all(map(self._serves, names)))
        self._seed = self._addresses[names[0]]
        self._client = BlockingCluster([self._seed], CLUSTER)

    def _configure(self, name: str, **settings: Any) -> None:
        config = NodeConfig(
            name=name,
            cluster=CLUSTER,
            listen=self._addresses[name],
            data=Path(name),
            memory_mb=MEMORY_MB,
            **settings,
        )
        (self._folder / f"{name}.toml").write_text(to_toml(config))

    def _start(self, name: str) -> None:
        self._servers.start(name, node_command(self._folder / f"{name}.toml"))

    def _serves(self, name: str) -> bool:
        return bool(self._status(name).get("serves"))

    def _is_clean(self) -> bool:
        """Whether all nodes know that the change has ended, and have dropped the keys that they gave away."""
        statuses = map(self._status, self._servers.running)
        return all(status and not status.keys() & {"moving", "sweep"} for status in statuses)

    def _has_left(self) -> bool:
        return self._status(LEAVER).get("standing") == "left"

    def _status(self, name: str) -> dict[str, Any]:
        """Empty if the node does not respond."""

        async def ask() -> dict[str, Any]:
            async with connect(*self._addresses[name], CLUSTER) as node:
                return await node.status()

        try:
            return trio.run(ask)
        except StoreError:
            return {}

    def _kv(self, *words: str, output: IO[bytes] | int = subprocess.DEVNULL) -> None:
        command = [sys.executable, "-P", "-m", "stormcellar.store", *words]
        status = subprocess.call([*command, "--node", str(self._seed), "--cluster", CLUSTER], stdout=output)
        if status:
            raise PhaseFailed(f"kv {words[0]} has exited with the status {status}")
