"""The cluster `maelstrom` with real processes: operations, faults, and what it says of broken nodes."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from stormcellar.harness.cluster.local.child_process import comes_true
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.cluster import ClusterError, Lost, NotSent, PacketConditions
from stormcellar.harness.simulator.maelstrom.cluster import MaelstromCluster
from stormcellar.harness.simulator.maelstrom.requests import MaelstromClient
from tests.support.command import call_harness

pytestmark = pytest.mark.real

NODE = Path(__file__).parents[3] / "support" / "maelstrom_node.py"
NODES = ("n1", "n2", "n3")
LIMIT_S = 5.0

Test = Callable[[MaelstromCluster], Awaitable[Any]]


def run(tmp_path: Path, kind: str, workload: str, test: Test, **options: Any) -> Any:
    """The result of `test` on a cluster of these nodes."""

    async def main() -> Any:
        cluster = MaelstromCluster(NODES, (sys.executable, str(NODE), kind), workload, 1, **options)
        try:
            await cluster.setup(tmp_path)
            return await test(cluster)
        finally:
            await cluster.teardown()

    return trio.run(main)


async def broadcast(cluster: MaelstromCluster, message: int) -> MaelstromClient:
    client = await cluster.connect("n1")
    await client.call(Call("broadcast", None, (message,)), LIMIT_S)
    return client


async def settled(client: MaelstromClient, expected: list[int]) -> dict[str, list[int]]:
    """The copies, as soon as all nodes have these messages."""
    with trio.fail_after(LIMIT_S):
        while True:
            copies = await client.call(Call("copies", None), LIMIT_S)
            if all(copy == expected for copy in copies.values()):
                return copies  # type: ignore[no-any-return]


def test_registers_through_service(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        client = await cluster.connect("n2")
        assert await client.call(Call("read", "1"), LIMIT_S) is None
        await client.call(Call("write", "1", (5,)), LIMIT_S)
        await client.call(Call("cas", "1", (5, 6)), LIMIT_S)
        with pytest.raises(Refused, match="mismatch"):
            await client.call(Call("cas", "1", (5, 7)), LIMIT_S)
        assert await client.call(Call("read", "1"), LIMIT_S) == 6
        assert "6 messages" not in cluster.notes()[0]
        assert "10 messages" in cluster.notes()[0]

    run(tmp_path, "proxy:lin-kv", "lin-kv", test)


def test_error_answer_of_node(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        client = await cluster.connect("n1")
        with pytest.raises(Refused, match="not-supported"):
            await client.call(Call("write", "1", (5,)), LIMIT_S)

    run(tmp_path, "proxy:lin-tso", "lin-kv", test)


def test_partition_loses_messages(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        cut = await cluster.cut({"n2": frozenset({"n1"}), "n3": frozenset({"n1"})})
        client = await broadcast(cluster, 1)
        healed = await cluster.heal()
        await client.call(Call("broadcast", None, (2,)), LIMIT_S)
        copies = await client.call(Call("copies", None), LIMIT_S)
        assert (cut.took_effect, healed.took_effect) == (True, True)
        assert copies == {"n1": [1, 2], "n2": [2], "n3": [2]}

    run(tmp_path, "gossip-once", "broadcast", test)


def test_killed_node_starts_empty(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        client = await broadcast(cluster, 1)
        killed = await cluster.kill(("n1",))
        with pytest.raises(Lost):
            await client.call(Call("read", None), 0.1)
        started = await cluster.start(("n1",))
        assert (killed.took_effect, started.took_effect) == (True, True)
        assert await client.call(Call("read", None), LIMIT_S) == []

    run(tmp_path, "gossip-once", "broadcast", test)


def test_gossip_under_network_faults(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        faults = (
            (partial(cluster.shape, ("n1",), PacketConditions(delay_ms=5, loss=0.5)), cluster.unshape),
            (partial(cluster.set_apart, {"n1": {"n2": 20}}), cluster.bring_together),
        )
        for number, (begin, end) in enumerate(faults):
            begun = await begin()
            await settled(await broadcast(cluster, number), list(range(number + 1)))
            ended = await end()
            assert (begun.took_effect, ended.took_effect) == (True, True), number

    run(tmp_path, "gossip", "broadcast", test, latency_ms=1, topology="line")


def test_node_without_its_clients(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        cut = await cluster.cut_clients(("n1",))
        with pytest.raises(Lost):
            await (await cluster.connect("n1")).call(Call("echo", None, (1,)), 0.1)
        healed = await cluster.heal_clients()
        assert (cut.took_effect, healed.took_effect) == (True, True)
        assert await (await cluster.connect("n1")).call(Call("echo", None, (1,)), LIMIT_S) == 1

    run(tmp_path, "echo", "echo", test)


BROKEN = {
    "text": "ready",
    "no-reply-id": "in_reply_to",
    "no-result": "echo_ok",
    "stranger": "n99",
    "exit": "out of ideas",
}
"""By kind, a word of the message."""


@pytest.mark.parametrize("kind", BROKEN)
def test_broken_node_is_named(tmp_path: Path, kind: str) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        with suppress(Lost, NotSent):
            await (await cluster.connect("n1")).call(Call("echo", None, ("hi",)), LIMIT_S)
        await comes_true(lambda: bool(cluster.unexpected_deaths()), LIMIT_S)
        raise ClusterError(cluster.unexpected_deaths()[0])

    with pytest.raises(ClusterError, match=f"node n[1-3] .*{BROKEN[kind]}"):
        run(tmp_path, kind, "echo", test)


def test_node_without_answer_to_init(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        raise AssertionError("it started")

    monkeypatch.setattr("stormcellar.harness.simulator.maelstrom.cluster.INIT_S", 0.1)
    with pytest.raises(ClusterError, match=r"node n[1-3] did not answer init"):
        run(tmp_path, "mute", "echo", test)


def test_missing_newline_is_named(tmp_path: Path) -> None:
    (tmp_path / "node.py").write_text("import sys\nfor line in sys.stdin: print('{}', end='', flush=True)")
    options = ("--system", "maelstrom", "--bin", sys.executable, "-w", "echo", "--nodes", "1")
    done = call_harness(tmp_path, "run", *options, "--", "node.py")
    assert "text without a newline" in " ".join(done.stderr.split())


def test_messages_as_in_maelstrom(tmp_path: Path) -> None:
    """Each client counts from 1, each message has an id, and clients ignore what they have not asked for."""

    async def test(cluster: MaelstromCluster) -> None:
        for _ in range(2):
            client = await cluster.connect("n1")
            assert await client.call(Call("echo", None, ("hi",)), LIMIT_S) == [1, "int"]
        assert not cluster.unexpected_deaths()
        assert "'gossip'" in cluster.notes()[-1]

    run(tmp_path, "chatty", "echo", test)


def test_refusal_is_not_a_copy(tmp_path: Path) -> None:
    async def test(cluster: MaelstromCluster) -> None:
        with pytest.raises(Refused, match="n2 could not be read: temporarily-unavailable"):
            await (await cluster.connect("n1")).call(Call("copies", None), LIMIT_S)

    run(tmp_path, "busy", "g-counter", test)
