"""The driver with the real core and sockets, and disks that the test controls, in one process."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
import trio
import trio.testing

from stormcellar.store.client import Client, Lost, NotSent, connect, open_cluster
from stormcellar.store.core.data import hlc
from stormcellar.store.core.messages import (
    Done,
    Failed,
    Fetch,
    Get,
    HelloClient,
    HelloPeer,
    Identity,
    Put,
    Record,
    Request,
)
from stormcellar.store.net.server import OUTSTANDING_MAX
from stormcellar.store.net.wire import FrameDecoder, decode_response, frame
from stormcellar.store.persistence.storage import StorageError
from tests.support.runtimes import HUNG_S, Nodes, ended, with_nodes

LEVELS = ("one", "quorum", "all", "linearizable", "r=1,w=1")


@pytest.mark.parametrize("count", [1, 3, 5])
def test_all_levels_on_all_nodes(count: int) -> None:
    async def test(nodes: Nodes) -> None:
        for name in nodes.addresses:
            async with connect(*nodes.addresses[name], "demo") as client:
                for level in LEVELS:
                    value = f"{name} {level}".encode()
                    await client.put(f"key {level}", value, level)
                    if level in ("one", "r=1,w=1"):  # the first replica to answer may not have it yet
                        assert await client.get(f"key {level}", "all") == value
                        await client.put(f"key {level}", value, "all")
                    assert await client.get(f"key {level}", level) == value
                await client.delete("key all", "all")
                assert await client.get("key all", "all") is None

    with_nodes(count, test)


def test_status_with_driver_fields() -> None:
    async def test(nodes: Nodes) -> None:
        client = await nodes.open("n1")
        await client.put("k", b"v", "all")
        status = await client.status()
        assert status["node"] == "n1"
        assert status["links_up"] == ["n2", "n3"]
        assert status["disk_records"] >= status["disk_commits"] >= 1
        assert status["messages_dropped"] == 0
        await client.close()

    with_nodes(3, test)


def test_acknowledgement_waits_for_sync(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(hlc, "AHEAD_US", 3_600_000_000)  # so that no put waits for the clock's bound

    async def test(nodes: Nodes) -> None:
        disk = nodes.disks["n1"]
        client = await nodes.open("n1")
        await client.put("first", b"v", "one")
        disk.gate.clear()
        done: list[int] = []

        async def put(number: int) -> None:
            await client.put(str(number), b"v", "one")
            done.append(number)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(put, 0)
            await trio.testing.wait_all_tasks_blocked(0.02)
            for number in range(1, 50):
                nursery.start_soon(put, number)
            await trio.testing.wait_all_tasks_blocked(0.02)
            assert (done, disk.commits) == ([], [1])
            disk.gate.set()
        assert len(done) == 50
        assert disk.commits == [1, 1, 49]
        await client.close()

    with_nodes(1, test)


def test_changes_of_one_moment_are_stored_together() -> None:
    async def test(nodes: Nodes) -> None:
        runtime, disk = nodes.runtimes["n1"], nodes.disks["n1"]
        await runtime.ask(Put("first", b"v", "one"), 5)
        disk.commits.clear()
        async with trio.open_nursery() as nursery:
            for key in "abc":
                nursery.start_soon(runtime.ask, Put(key, b"v", "one"), 5)
        assert disk.commits == [3]

    with_nodes(1, test)


def test_failed_write_ends_node() -> None:
    async def main() -> None:
        nodes = Nodes(1)
        disk, runtime = nodes.disks["n1"], nodes.runtimes["n1"]
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(runtime.run)
                client = await nodes.open("n1")
                await client.put("k", b"first", "one")
                disk.broken = True
                with pytest.raises(Lost):
                    await client.put("k", b"second", "one")
        assert "cannot be written" in str(runtime.disk_error)
        assert disk.commits == [1]

    trio.run(main)


def test_failed_read_ends_node() -> None:
    async def main() -> None:
        nodes = Nodes(1)
        disk, runtime = nodes.disks["n1"], nodes.runtimes["n1"]

        def get(key: str) -> Record | None:
            raise StorageError("data directory memory: cannot be read: Corruption")

        disk.get = get  # type: ignore[method-assign]
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(runtime.run)
                client = await nodes.open("n1")
                with pytest.raises(Lost):
                    await client.get("k", "one")
        assert "cannot be read" in str(runtime.disk_error)

    trio.run(main)


def test_timeout_without_enough_replicas() -> None:
    async def main() -> None:
        nodes = Nodes(3)
        async with nodes.running("n1"):
            client = await nodes.raw("n1")
            began = trio.current_time()
            await client.send_all(frame(HelloClient("demo")) + frame(Request(1, 100, Get("k", "quorum"))))
            decoder = FrameDecoder()
            decoder.feed(bytes(await client.receive_some()))
            (payload,) = decoder
            assert isinstance(decode_response(payload), Failed)
            assert trio.current_time() - began >= 0.1

    trio.run(main)


def test_link_after_peer_restart() -> None:
    async def main() -> None:
        nodes = Nodes(3)

        async def put_at_all(client: Client) -> bool:
            try:
                return isinstance(await client.request(Put("k", b"v", "all"), 0.3), Done)
            except Lost:
                return False

        async with nodes.running("n1"):
            client = await nodes.open("n1")
            assert not await put_at_all(client)
            async with trio.open_nursery() as nursery:
                for late in ("n2", "n3"):
                    nursery.start_soon(nodes.runtimes[late].run)
                while not await put_at_all(client):
                    pass
                nursery.cancel_scope.cancel()
            await client.close()

    trio.run(main)


def hello(cluster: str, node: str, digest: str = "another") -> bytes:
    """The hello of a peer in the first epoch."""
    return frame(HelloPeer(cluster, node, 1, digest, "", identity=Identity(instance_id=7)))


@pytest.mark.parametrize(
    ("sent", "why"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "above the limit"),
        (b"\0\0\0\x05hello", "not a hello"),
        (frame(HelloClient("demo")) + b"\0\0\0\x05hello", "not a request"),
        (hello("other", "n2"), "node 'n2' is of cluster 'other', not 'demo'"),
        (hello("demo", "n1"), "another node says that it is 'n1', which is this one"),
        (hello("demo", "n/2"), "a node's name: 'n/2' is not a name"),
        (hello("demo", "n9"), "node 'n9' places keys differently"),
        (hello("demo", "n2"), r"node 'n2' places keys differently \(layout 'another', here"),
    ],
)
def test_protocol_violation_closes_connection(
    sent: bytes, why: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(nodes: Nodes) -> None:
        client = await nodes.open("n1")
        await client.put("k", b"v", "all")
        stranger = await nodes.raw("n1")
        await stranger.send_all(sent)
        assert await ended(stranger)
        await client.put("k", b"w", "all")
        await client.close()

    with_nodes(3, test)
    said = [record.getMessage() for record in caplog.records]
    assert any(re.match(f"connection-refused reason=.*{why}", message) for message in said), said


def test_peer_answers_use_own_link() -> None:
    async def main() -> None:
        nodes = Nodes(3)
        async with nodes.running("n1"):
            link = await nodes.raw("n1")
            await link.send_all(hello("demo", "n2", nodes.layout) + frame(Fetch(7, 1, "k")))
            nodes.listeners["n2"].setblocking(True)
            answering, _ = await trio.to_thread.run_sync(nodes.listeners["n2"].accept)
            with trio.move_on_after(0.05) as quiet:
                await link.receive_some()
            assert quiet.cancelled_caught
            answering.close()
            await link.aclose()

    trio.run(main)


def test_client_of_another_cluster() -> None:
    async def test(nodes: Nodes) -> None:
        stranger = await Client.open(*nodes.addresses["n1"], "other")
        with pytest.raises(NotSent, match="this node is of cluster 'demo', not 'other'"):
            await stranger.request(Get("k", "one"))

    with_nodes(1, test)


def test_requests_above_connection_limit() -> None:
    async def test(nodes: Nodes) -> None:
        nodes.disks["n1"].gate.clear()
        client = await nodes.open("n1")
        counts = {"done": 0, "overloaded": 0}
        refused = trio.Event()

        async def put(number: int) -> None:
            response = await client.request(Put(str(number), b"v", "one"), 10)
            counts[response.code if isinstance(response, Failed) else "done"] += 1
            if counts["overloaded"] == 10:
                refused.set()

        async with trio.open_nursery() as nursery:
            for number in range(OUTSTANDING_MAX + 10):
                nursery.start_soon(put, number)
            await refused.wait()
            nodes.disks["n1"].gate.set()
        assert counts == {"done": OUTSTANDING_MAX, "overloaded": 10}
        await client.close()

    with_nodes(1, test)


def test_slow_reader_does_not_block() -> None:
    async def test(nodes: Nodes) -> None:
        client = await nodes.open("n1")
        await client.put("big", bytes(1 << 20), "one")
        greedy = await Client.open(*nodes.addresses["n1"], "demo")
        async with trio.open_nursery() as nursery:
            for _ in range(40):
                nursery.start_soon(greedy.request, Get("big", "one"), 20)
            for number in range(20):
                await client.put(str(number), b"v", "one")
        await greedy.close()
        await client.close()

    with_nodes(1, test)


def test_values_withheld_from_slow_reader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("stormcellar.store.net.server.UNTAKEN_BYTES_MAX", 1 << 20)
    count = 12

    async def test(nodes: Nodes) -> None:
        async with connect(*nodes.addresses["n1"], "demo") as client:
            await client.put("big", bytes(1 << 19), "all")
            deaf = await nodes.raw("n1")
            asked = [frame(Request(number, 60_000, Get("big", "quorum"))) for number in range(count)]
            await deaf.send_all(frame(HelloClient("demo")) + b"".join(asked))
            while (await client.status())["requests_served"] <= count:
                pass
        decoder, codes = FrameDecoder(), []
        while len(codes) < count:
            decoder.feed(bytes(await deaf.receive_some()))
            codes += [getattr(decode_response(payload), "code", "found") for payload in decoder]
        assert set(codes) == {"found", "overloaded"}
        await deaf.aclose()

    with_nodes(3, test)


@pytest.mark.slow
def test_many_largest_values_at_once() -> None:
    async def test(nodes: Nodes) -> None:
        async with connect(*nodes.addresses["n1"], "demo") as client:

            async def put_and_get(key: str) -> None:
                await client.put(key, bytes(1 << 20), "quorum", timeout_s=60)
                assert await client.get(key, "quorum", timeout_s=60) == bytes(1 << 20)

            async with trio.open_nursery() as nursery:
                for number in range(24):
                    nursery.start_soon(put_and_get, str(number))
            assert (await client.status())["messages_dropped"] == 0

    with_nodes(3, test)


@pytest.mark.slow
def test_large_reads_above_memory_limit() -> None:
    """All are served, a few at a time, and small requests do not wait for them."""
    count = 100

    async def test(nodes: Nodes) -> None:
        node = nodes.runtimes["n1"]._node
        tasks = node._tasks
        tasks._bytes_max = 32 << 20
        small = await nodes.open("n1")
        await small.put("large", bytes(1 << 20))
        await small.put("small", b"v")
        while node.journal.writes:  # until then the node does not know the size
            await trio.lowlevel.checkpoint()
        served: list[bytes | None] = []
        most = 0

        async def read(client: Client) -> None:
            served.append(await client.get("large", timeout_s=HUNG_S))

        async with connect(*nodes.addresses["n1"], "demo") as client, trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(read, client)
            while not tasks.crowded:
                await trio.lowlevel.checkpoint()
            while tasks.open:
                assert await small.get("small") == b"v"
                most = max(most, tasks.bytes)
        assert served == [bytes(1 << 20)] * count
        assert most <= 32 << 20
        assert tasks.bytes == 0
        await small.close()

    with_nodes(3, test)


def test_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.store.net.server.HELLO_TIMEOUT_S", 0.05)

    async def test(nodes: Nodes) -> None:
        silent = await nodes.raw("n1")
        assert await ended(silent)

    with_nodes(1, test)


def test_idle_connections_give_way(monkeypatch: pytest.MonkeyPatch) -> None:
    """Connections without a hello, and clients without requests; the longest idle first."""
    monkeypatch.setattr("stormcellar.store.net.server.CONNECTIONS_MAX", 3)
    monkeypatch.setattr("stormcellar.store.net.server.REFUSALS_MAX", 0)

    async def test(nodes: Nodes) -> None:
        silent = await nodes.raw("n1")
        clients: list[Client] = []
        for _ in range(4):
            clients.append(await nodes.open("n1"))
            await clients[-1].put("k", b"v", "one")
        assert await ended(silent)
        with pytest.raises(NotSent):
            await clients[0].put("k", b"w", "one")
        for client in clients[1:]:
            await client.put("k", b"v", "one")
        for client in clients:
            await client.close()

    with_nodes(1, test)


def test_pool_when_idle_connection_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.store.net.server.CONNECTIONS_MAX", 1)

    async def test(nodes: Nodes) -> None:
        async with open_cluster([nodes.addresses["n1"]], "demo") as store:
            for _ in range(3):
                await store.put("k", b"v", "one")
                async with connect(*nodes.addresses["n1"], "demo") as other:
                    await other.put("k", b"w", "one")

    with_nodes(1, test)


def test_connection_when_none_is_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.store.net.server.CONNECTIONS_MAX", 2)
    monkeypatch.setattr("stormcellar.store.net.server.REFUSALS_MAX", 1)

    async def test(nodes: Nodes) -> None:
        clients = [await nodes.open("n1") for _ in range(2)]
        for client in clients:
            await client.put("k", b"v", "one")
        nodes.disks["n1"].gate.clear()
        async with trio.open_nursery() as nursery:
            for client in clients:
                nursery.start_soon(client.put, "k", b"w", "one")
            while len(nodes.runtimes["n1"]._server._clients) < 2 or not all(
                client.outstanding for client in nodes.runtimes["n1"]._server._clients.values()
            ):
                await trio.lowlevel.checkpoint()
            refused = await nodes.open("n1")
            with pytest.raises(NotSent, match="this node has 2 connections"):
                await refused.put("k", b"x", "one")
            nodes.disks["n1"].gate.set()
        for client in clients:
            await client.close()

    with_nodes(1, test)


@pytest.mark.slow
def test_stalled_peer_has_bounded_queue(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("stormcellar.store.net.link.BYTES_MAX", 4 << 20)

    async def main() -> None:
        nodes = Nodes(3)
        async with nodes.running("n1", "n2"), connect(*nodes.addresses["n1"], "demo") as client:
            async with trio.open_nursery() as life:
                life.start_soon(nodes.runtimes["n3"].run)
                await client.put("k", b"v", "all")
                life.cancel_scope.cancel()
            # From now on, connections to n3 are accepted by its kernel and never read.
            for number in range(30):
                await client.put(f"k{number}", bytes(1 << 20), "quorum")
            link = nodes.runtimes["n1"]._peers.links["n3"]
            assert link.outbox.bytes <= 4 << 20
            if link.channel is not None:
                assert link.channel.unsent_bytes < 6 << 20
            assert (await client.status())["messages_dropped"] > 10
            for number in range(30):
                assert await client.get(f"k{number}", "quorum") == bytes(1 << 20)

    trio.run(main)


def test_http_and_client_agree() -> None:
    async def main() -> None:
        nodes = Nodes(1, http=True)
        async with nodes.running():
            async with connect(*nodes.addresses["n1"], "demo") as client:
                await client.put("k", b"v", "one")
            stream = await trio.open_tcp_stream(*nodes.http["n1"])
            await stream.send_all(
                b"GET /kv/k?level=one HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            )
            reply = b"".join([bytes(piece) async for piece in stream])
            assert reply.startswith(b"HTTP/1.1 200 ")
            assert reply.endswith(b"\r\n\r\nv")
            assert nodes.runtimes["n1"]._local_clients == {}

    trio.run(main)


@pytest.mark.real
@pytest.mark.needs("root", "unshare")
def test_monotonic_time_includes_suspension() -> None:
    """In a time namespace, the clock that goes on during suspension can be ahead of the other one."""
    code = (
        "import time; from stormcellar.store.runtime import monotonic_ns;"
        "print(monotonic_ns() - time.monotonic_ns())"
    )
    ahead = ("unshare", "--time", "--boottime=3600", "--fork", sys.executable, "-c", code)
    tried = subprocess.run(ahead, capture_output=True, text=True, timeout=60)
    if "unshare" in tried.stderr:
        pytest.skip(tried.stderr)
    assert int(tried.stdout) > 3_500 * 10**9
