"""Node processes with damaged data directories, which are rebuilt if other nodes have copies."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import trio
from rocksdict import Options, Rdict

from stormcellar.store.client import Client, NotServed, StoreError, connect
from stormcellar.store.node_process import EXIT_DISK
from stormcellar.store.persistence.damage import damage_mark, mark_damaged
from stormcellar.store.persistence.files import RECORDS, founding_order
from tests.support.nodes import RealNode, free_ports, kv
from tests.support.runtimes import HUNG_S
from tests.support.shared_faults import failing_reads

pytestmark = pytest.mark.real


class Cluster:
    """Configurations of nodes n1, n2, ...; data below `directory`."""

    def __init__(self, directory: Path, count: int) -> None:
        self.directory = directory
        ports = free_ports(count)
        peers = "".join(f'n{number} = "127.0.0.1:{port}"\n' for number, port in enumerate(ports, 1))
        self.nodes = []
        founding_order(self.data()).touch()
        for number, port in enumerate(ports, 1):
            config = directory / f"n{number}.toml"
            config.write_text(
                f'name = "n{number}"\ncluster = "demo"\nlisten = "127.0.0.1:{port}"\ndata = "n{number}"\n'
                f"[peers]\n{peers}"
            )
            self.nodes.append(RealNode(config))

    @contextmanager
    def running(self, *names: str) -> Iterator[list[RealNode]]:
        """All nodes, or those with the given names."""
        nodes = [node for node in self.nodes if not names or node.config.stem in names]
        try:
            for node in nodes:
                node.start()
            yield nodes
        finally:
            for node in self.nodes:
                if node.process is not None and node.process.poll() is None:
                    node.end(signal.SIGKILL)

    def data(self, node: str = "n1") -> Path:
        return self.directory / node

    def contents(self) -> dict[str, bytes]:
        """All files but the engine's own log."""
        files = [file for file in self.data().rglob("*") if file.is_file()]
        return {file.name: file.read_bytes() for file in files if not file.name.startswith("LOG")}

    def records(self, node: str = "n1") -> Path:
        return self.data(node) / RECORDS


def ask(node: RealNode, what: Callable[[Client], Awaitable[None]]) -> None:
    async def main() -> None:
        async with connect(str(node.ready["host"]), int(node.ready["port"]), "demo") as client:
            await what(client)

    trio.run(main)


def ask_until(node: RealNode, condition: Callable[[dict], object]) -> None:
    """A node that replaces its records closes its connections."""

    async def main() -> None:
        with trio.fail_after(HUNG_S):
            while True:
                with suppress(StoreError):
                    async with connect(str(node.ready["host"]), int(node.ready["port"]), "demo") as client:
                        if condition(await client.status()):
                            return
                await trio.sleep(0.1)

    trio.run(main)


def started_to_fail(node: RealNode) -> tuple[int, str]:
    """The exit status and the messages."""
    ended = kv("node", "--config", str(node.config))
    assert ended.stdout == ""
    return ended.returncode, ended.stderr


def test_damaged_records_without_peers(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 1)
    with cluster.running() as (node,):
        node.end(signal.SIGTERM)
    (cluster.records() / "CURRENT").write_bytes(b"")
    before = cluster.contents()
    status, said = started_to_fail(node)
    assert status == EXIT_DISK
    (line,) = said.splitlines()
    assert f"data directory {cluster.data()}: is damaged: Corruption" in line
    assert "names no other node, so nothing is rebuilt: add 'seeds'" in line
    assert cluster.contents() == before


def test_node_rebuilds_after_loss(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3)
    keys = [f"k{number}" for number in range(20)]

    async def write(client: Client) -> None:
        for key in keys:
            await client.put(key, key.encode(), "all")
            await client.put("linear " + key, key.encode(), "linearizable")

    async def read(client: Client) -> None:
        for key in keys:
            assert await client.get(key, "quorum") == key.encode()
            assert await client.get("linear " + key, "linearizable") == key.encode()

    with cluster.running() as (node, other, last):
        ask(other, write)
        node.end(signal.SIGKILL)
        (cluster.records() / "CURRENT").write_bytes(b"")
        shutil.copytree(
            cluster.records(), cluster.data() / "successor" / RECORDS
        )  # an earlier one, damaged too
        node.start()
        assert "is damaged: Corruption" in node.log.read_text()
        ask_until(node, lambda status: status["serves"] and status["epoch"] == 5)  # removed at epoch 3
        (aside,) = cluster.data().glob("quarantine-*")
        assert (aside / "CURRENT").read_bytes() == b""
        assert sorted(cluster.data().iterdir()) == [aside, cluster.records()]
        last.end(signal.SIGKILL)  # from now on every majority includes the node
        ask(node, read)


def damage_birth(cluster: Cluster) -> None:
    raw = Rdict(str(cluster.records()), Options(raw_mode=True))
    raw[b"r/m/birth"] = b"something else"
    raw.close()


def test_irreparable_damage_ends_node(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3)
    with cluster.running() as (node, _, _):
        ask_until(node, lambda status: status["cluster_id"])
        node.end(signal.SIGKILL)
        damage_birth(cluster)
        status, said = started_to_fail(node)
        assert status == EXIT_DISK
        assert "is damaged: the record under 'm/birth' is damaged; the node ends" in said
        assert "Traceback" not in said
        assert not list(cluster.data().glob("quarantine-*"))
        node.start()
        ask_until(node, lambda status: status["serves"] and "damage" not in status)
        assert len(list(cluster.data().glob("quarantine-*"))) == 1


IMPATIENT_NODE = """
import sys
from stormcellar.store import __main__, node_process
node_process.AGREEMENT_S = 0.5
sys.exit(__main__.main(["node", "--config", sys.argv[1]]))
"""


def test_records_stay_without_majority(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3)
    with cluster.running() as (node, other, last):
        ask_until(node, lambda status: status["cluster_id"])
        ask(node, lambda client: client.put("k", b"v", "all"))
        node.end(signal.SIGKILL)
        last.end(signal.SIGKILL)
        current = cluster.records() / "CURRENT"
        intact = current.read_bytes()
        current.write_bytes(b"")
        before = {file: file.read_bytes() for file in cluster.records().iterdir()}
        words = [sys.executable, "-c", IMPATIENT_NODE, node.config]
        ended = subprocess.run(words, capture_output=True, text=True, timeout=HUNG_S)
        assert ended.returncode == EXIT_DISK
        assert "no majority has agreed to rebuild this node" in ended.stderr.splitlines()[-1]
        assert {file: file.read_bytes() for file in cluster.records().iterdir()} == before

        current.write_bytes(intact)
        node.start()
        assert kv("get", "k", "--level", "quorum", "--node", other.address).stdout == "v\n"
        assert list(cluster.data().iterdir()) == [cluster.records()]


@pytest.mark.needs("linux", "cc")
def test_failed_read_is_no_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, flag = Cluster(tmp_path, 1), tmp_path / "reads-fail"
    monkeypatch.setenv("LD_PRELOAD", str(failing_reads(tmp_path)))
    monkeypatch.setenv("READS_FAIL_WHILE", str(flag))
    values = {f"k{number}": os.urandom(200_000) for number in range(2)}  # each has a file of its own

    async def write(client: Client) -> None:
        for key, value in values.items():
            await client.put(key, value, "one")

    async def read(client: Client) -> None:
        assert {key: await client.get(key, "one") for key in values} == values

    with cluster.running() as (node,):
        ask(node, write)
        node.end(signal.SIGTERM)
        node.start()
        flag.touch()
        with suppress(StoreError):  # the node may have stopped before this request
            ask(node, read)
        assert node.wait() == EXIT_DISK
        flag.unlink()
        node.start()
        ask(node, read)
    assert "all records are readable now, so they stay" in node.log.read_text()
    assert damage_mark(cluster.data()) is None


def test_founding_by_command(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3)
    founding_order(cluster.data()).unlink()
    with cluster.running() as nodes:
        every = ("--node", ",".join([node.address for node in nodes]))
        assert "'kv found'" in nodes[0].log.read_text() + kv("put", "k", "v", *every).stderr
        assert kv("found", *every).stdout == "founded a cluster of n1, n2, n3\n"
        assert kv("put", "k", "v", *every).returncode == 0
        again = kv("found", *every)
        assert (again.returncode != 0, "founded already" in again.stderr) == (True, True)


def test_founding_order_counts_once(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 1)
    with cluster.running() as (node,):
        ask_until(node, lambda status: status["serves"])
        node.end(signal.SIGKILL)
        shutil.rmtree(cluster.data())
        node.start()
        ask_until(node, lambda status: status["standing"] == "empty")


def test_repeated_damage_needs_operator(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3)
    for number in range(3):
        (cluster.data() / f"quarantine-2026-11-2{number}-1").mkdir(parents=True)
    cluster.records().mkdir()
    (cluster.records() / "CURRENT").write_bytes(b"")
    mark_damaged(cluster.data(), "the records are damaged")
    status, said = started_to_fail(cluster.nodes[0])
    assert status == EXIT_DISK
    assert "holds 3 quarantines already, the oldest quarantine-2026-11-20-1" in said
    assert "check the disk, then move them away" in said
    assert damage_mark(cluster.data()) is not None


def test_reads_while_disk_is_full(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 1)
    (node,) = cluster.nodes
    config = node.config.read_text()

    async def before(client: Client) -> None:
        await client.put("k", b"before", "one")

    async def while_full(client: Client) -> None:
        assert (await client.status())["disk_full"]
        with pytest.raises(NotServed) as refused:
            await client.put("l", b"second", "one")
        assert refused.value.definite
        assert await client.get("k", "one") == b"before"

    async def afterwards(client: Client) -> None:
        await client.put("l", b"third", "one")
        assert await client.get("l", "one") == b"third"
        assert await client.get("k", "one") == b"before"

    with cluster.running():
        ask(node, before)
        for text, step in (("reserve_mb = 1048576\n" + config, while_full), (config, afterwards)):
            node.end(signal.SIGTERM)
            node.config.write_text(text)
            node.start()
            ask(node, step)
    assert "WARNING n1 disk-full" in node.log.read_text()
