"""Three real nodes fill small file systems, and recover by deletions or with a fourth node."""

from __future__ import annotations

import json
import shutil
import signal
from contextlib import AbstractAsyncContextManager
from itertools import count
from pathlib import Path
from random import Random

import pytest
import trio

from stormcellar.store.client import Cluster, NotServed, StoreError, connect
from stormcellar.store.client.pool import open_cluster
from stormcellar.store.config import NodeConfig, to_toml
from stormcellar.store.net.address import Address
from tests.support import mounts
from tests.support.nodes import RealNode, free_ports, kv, real_nodes

MOUNT = 'for node in n1 n2 n3; do mkdir "$1/$node"; mount -t tmpfs -o size="$3"m tmpfs "$1/$node"; done'
SCRIPT = """
import sys, pathlib, trio
from tests.store import test_full_disk
trio.run(getattr(test_full_disk, sys.argv[4]), pathlib.Path(sys.argv[1]), int(sys.argv[2]))
"""
LEVELS = ("linearizable", "quorum")
WRITERS = 8
PATIENCE_S = 30


@pytest.mark.real
@pytest.mark.needs("mounts")
@pytest.mark.parametrize(("value_bytes", "disk_mb"), [(1_000_000, 200), (20_000, 160), (1_800, 110)])
def test_deletions_free_full_disks(tmp_path: Path, value_bytes: int, disk_mb: int) -> None:
    on_small_disks("fill_and_recover", tmp_path, value_bytes, disk_mb)


@pytest.mark.real
@pytest.mark.needs("mounts")
def test_join_frees_full_disks(tmp_path: Path) -> None:
    on_small_disks("fill_and_join", tmp_path, 200_000, 260)


@pytest.mark.real
@pytest.mark.needs("mounts")
def test_missed_deletions_free_full_disk(tmp_path: Path) -> None:
    on_small_disks("fill_and_miss_deletions", tmp_path, 200_000, 160)


def on_small_disks(function: str, directory: Path, value_bytes: int, disk_mb: int) -> None:
    ended = mounts.run(MOUNT, SCRIPT, str(directory), str(value_bytes), str(disk_mb), function, timeout_s=500)
    assert ended.returncode == 0, ended.stderr


async def fill_and_recover(directory: Path, value_bytes: int) -> None:
    with real_nodes(directory, 3) as nodes:
        async with connected(nodes) as store:
            acknowledged = await fill(store, value_bytes)
        for node in nodes:
            node.end(signal.SIGKILL)
            node.start()
        async with connected(nodes) as store:
            acknowledged |= await fill(store, value_bytes, first=10**9)  # a restart frees the log
            for key in sorted(acknowledged)[:: len(acknowledged) // 20]:
                assert await store.get(key, key.split("/")[1], PATIENCE_S) == Random(key).randbytes(
                    value_bytes
                )
            dump = kv("dump", "--node", nodes[0].address, timeout_s=300)
            assert dump.returncode == 0, dump.stderr
            assert acknowledged <= {json.loads(line).get("key") for line in dump.stdout.splitlines()}
            await delete_all(store)
            await refill(store, len(acknowledged) * value_bytes // 2)


async def fill_and_join(directory: Path, value_bytes: int) -> None:
    with real_nodes(directory, 3) as nodes:
        async with connected(nodes) as store:
            acknowledged = await fill(store, value_bytes)
            listen, seeds = Address("127.0.0.1", *free_ports(1)), tuple(store.routing.seeds)
            config = NodeConfig(
                name="n4", cluster="demo", listen=listen, data=Path("n4"), join=True, seeds=seeds
            )
            (directory / "n4.toml").write_text(to_toml(config))
            nodes.append(RealNode(directory / "n4.toml"))
            nodes[-1].start()
            joined = kv("join", str(listen), "--node", nodes[0].address, "--timeout", "60", timeout_s=300)
            assert joined.returncode == 0, joined.stderr
            await until_all_have_room(store)
            for key in acknowledged:
                value = await store.get(key, key.split("/")[1], PATIENCE_S)
                assert value == Random(key).randbytes(value_bytes)


async def fill_and_miss_deletions(directory: Path, value_bytes: int) -> None:
    with real_nodes(directory, 3) as nodes:
        async with connected(nodes) as store:
            await fill(store, value_bytes)
            nodes[2].end(signal.SIGKILL)
            await delete_all(store)
        with (directory / "n3" / "filler").open("wb") as filler:  # the restart will free the log
            filler.write(bytes(max(0, shutil.disk_usage(directory / "n3").free - (50 << 20))))
        nodes[2].start()
        async with connected(nodes) as store:
            await until_all_have_room(store)


async def delete_all(store: Cluster) -> None:
    # On a busy machine, the cluster's client would give up on a node that is merely slow.
    async with connect(*store.routing.seeds[0], "demo") as client, trio.open_nursery() as nursery:
        for writer in range(WRITERS):
            for level in LEVELS:
                nursery.start_soon(client.delete_prefix, f"{writer}/", level, PATIENCE_S)


async def refill(store: Cluster, wanted_bytes: int) -> None:
    """A node only reclaims space while its disk is full, and accepts writes again as soon as it has some.
    So the space of deleted keys may come back in several portions."""
    keys: set[str] = set()
    with trio.fail_after(6 * PATIENCE_S):
        while len(keys) * 1_000_000 <= wanted_bytes:
            await until_all_have_room(store)
            keys |= await fill(store, 1_000_000, first=len(keys) * 10**6)


async def until_all_have_room(store: Cluster) -> None:
    with trio.fail_after(3 * PATIENCE_S):
        while await full_nodes(store):  # noqa: ASYNC110
            await trio.sleep(0.1)


def connected(nodes: list[RealNode]) -> AbstractAsyncContextManager[Cluster]:
    return open_cluster([node.address for node in nodes], "demo")


async def full_nodes(store: Cluster) -> int:
    return sum([(await store.at(node).status(PATIENCE_S))["disk_full"] for node in store.routing.seeds])


async def fill(store: Cluster, value_bytes: int, first: int = 0) -> set[str]:
    """Writes at both levels until that is refused several times in a row, because a compaction may fill a
    disk for a moment. Returns the acknowledged keys."""
    acknowledged = set()

    async def write(writer: int) -> None:
        refusals = 0
        for number in count(first):
            level = LEVELS[number % 2]
            key = f"{writer}/{level}/{Random(number).random()}"
            try:
                await store.put(key, Random(key).randbytes(value_bytes), level, timeout_s=2)
                acknowledged.add(key)
                refusals = 0
            except StoreError as error:
                refusals += isinstance(error, NotServed) and error.code == "disk-full"
            if refusals >= 3:
                return

    async with trio.open_nursery() as nursery:
        for writer in range(WRITERS):
            nursery.start_soon(write, writer)
    return acknowledged
