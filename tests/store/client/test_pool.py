"""The client of a cluster: selection of nodes, and retries."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from stormcellar.harness.cluster.local.child_process import comes_true
from stormcellar.store.client import (
    Access,
    BadRequest,
    Client,
    Cluster,
    Locked,
    Lost,
    Mismatch,
    NotSent,
    NotServed,
    Operations,
    StoreError,
    open_cluster,
    pool,
)
from stormcellar.store.client.pool import BUSY, CONNECTIONS_MAX
from stormcellar.store.core.messages import Get, Increment, Put, Request, Response, Transacted
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.net.security import Security
from tests.support.command import LIMIT_S
from tests.support.fake_node import (
    HANG_UP,
    SILENCE,
    Answer,
    FakeNode,
    know_each_other,
    refusing,
    served,
)

NAMES = ("n1", "n2", "n3", "n4", "n5")
Test = Callable[[dict[str, FakeNode], Cluster], Awaitable[None]]


@pytest.fixture(autouse=True)
def slow_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Connections may take long without counting as failed."""
    monkeypatch.setattr(pool, "CONNECT_S", 60.0)


def with_cluster(test: Test, count: int = 5, seeds: int = 1) -> None:
    """Runs `test` with `count` nodes and a client that knows the first `seeds` of them."""

    async def main() -> None:
        nodes = {name: FakeNode(name, served) for name in NAMES[:count]}
        for node in nodes.values():
            node.bind()
        know_each_other(nodes.values(), min(3, count))
        with trio.fail_after(LIMIT_S):
            async with trio.open_nursery() as nursery:
                for node in nodes.values():
                    nursery.start_soon(node.serve)
                at = [node.address for node in nodes.values()][:seeds]
                async with open_cluster(at, "demo") as store:
                    await test(nodes, store)
                nursery.cancel_scope.cancel()

    trio.run(main)


def owners(store: Cluster, key: str) -> tuple[str, ...]:
    assert store.routing.placement is not None
    (names,) = store.routing.placement.replicas(key)
    return names


def coordinators(store: Cluster, key: str) -> list[str]:
    """The owners of `key`, in the order in which they are asked to change it."""
    names = {address: name for name, address in store.routing.nodes.items()}
    return [names[address] for address in store.routing.candidates(key, 0)[:3]]


def asked(nodes: dict[str, FakeNode]) -> list[str]:
    return [name for name, node in nodes.items() for _ in node.asked]


def test_requests_go_to_one_owner() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        for number in range(30):
            for node in nodes.values():
                node.asked.clear()
            key = f"k{number}"
            await store.put(key, b"v")
            assert await store.get(key) == b"v"
            assert asked(nodes) == sorted([coordinators(store, key)[0], owners(store, key)[0]])

    with_cluster(test)


@pytest.mark.parametrize("code", ["unavailable", "overloaded", "disk-full"])
def test_retry_after_definite_refusal(code: str) -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first, second, _ = coordinators(store, "k")
        nodes[first].answer = refusing(code)
        await store.put("k", b"v")
        await store.incr("k")
        assert nodes[second].asked == [Put("k", b"v", "linearizable"), Increment("k", 1, "quorum", True)]

    with_cluster(test)


@pytest.mark.parametrize(("code", "kind"), [("mismatch", Mismatch), ("bad-request", NotServed)])
def test_no_retry_after_bad_request(code: str, kind: type[StoreError]) -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        nodes[coordinators(store, "k")[0]].answer = refusing(code)
        with pytest.raises(kind):
            await store.cas("k", None, b"v")
        assert len(asked(nodes)) == 1

    with_cluster(test)


@pytest.mark.parametrize("behaviour", ["timeout", "contended", "disk", HANG_UP, SILENCE])
def test_no_retry_of_indefinite_write(behaviour: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "WATCH_EVERY_S", 60.0)  # so that each write goes to the same node

    def answer(request: Request) -> Answer:
        if behaviour in (HANG_UP, SILENCE):
            return behaviour
        return refusing(behaviour)(request)

    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first = nodes[coordinators(store, "k")[0]]
        first.answer = answer
        for ask in (
            lambda: store.put("k", b"v", timeout_s=0.5),
            lambda: store.delete("k", timeout_s=0.5),
            lambda: store.incr("k", timeout_s=0.5),
            lambda: store.change_elements("k", [b"x"], timeout_s=0.5),
        ):
            for node in nodes.values():
                node.asked.clear()
            with pytest.raises((Lost, NotServed)) as caught:
                await ask()
            assert not caught.value.definite
            assert len(asked(nodes)) == 1
            store.routing.served(first.address)

    with_cluster(test)


@pytest.mark.parametrize("behaviour", ["timeout", HANG_UP, SILENCE])
def test_read_retry_within_timeout(behaviour: str) -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first, second, _ = owners(store, "k")
        nodes[first].answer = lambda request: (
            behaviour if behaviour in (HANG_UP, SILENCE) else refusing(behaviour)(request)
        )
        start = trio.current_time()
        assert await store.get("k", timeout_s=2) == b"v"
        assert trio.current_time() - start < 2
        assert nodes[second].asked == [Get("k", "linearizable")]

    with_cluster(test)


def test_locked_key_is_asked_again() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first = nodes[coordinators(store, "k")[0]]
        first.answer = lambda request: (
            refusing("locked")(request) if len(first.asked) % 3 else Transacted(request.id, (b"v",))
        )
        assert await store.transact([Access("read", "k")]) == (b"v",)
        assert asked(nodes) == [first.name] * 3
        first.answer = refusing("locked")
        with pytest.raises(Locked) as caught:
            await store.transact([Access("write", "k", b"v")], timeout_s=0.1)
        assert caught.value.definite

    with_cluster(test)


def test_dead_node_is_avoided() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        await store.put("k", b"v")
        first, second, _ = coordinators(store, "k")
        nodes[first].stop()
        await trio.testing.wait_all_tasks_blocked(0.01)
        for _ in range(3):
            await store.put("k", b"v")
        assert len(nodes[second].asked) == 3

    with_cluster(test)


def test_frozen_node_is_avoided(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "WATCH_EVERY_S", 0.01)
    monkeypatch.setattr(pool, "PROBE_S", 0.2)

    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first = nodes[coordinators(store, "k")[0]]
        first._response = lambda request: SILENCE
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.put, "k", b"v", "linearizable", 60)
            assert await comes_true(lambda: coordinators(store, "k")[0] != first.name, 5)
            await store.put("k", b"w")
            nursery.cancel_scope.cancel()
        assert store.routing.candidates("k", trio.current_time() + 3600)[0] != first.address
        del first._response
        assert await comes_true(lambda: coordinators(store, "k")[0] == first.name, 5)

    with_cluster(test)


@pytest.mark.parametrize("probed", [SILENCE, "unavailable"])
def test_write_stops_waiting_for_lost_node(probed: str) -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first = nodes[coordinators(store, "k")[0]]
        first.answer = lambda request: (
            refusing(probed)(request) if request.body == pool.PROBE and probed != SILENCE else SILENCE
        )
        with pytest.raises(Lost, match="frozen or cut off"):
            await store.put("k", b"v")
        await store.put("k", b"w")
        assert first.asked == [Put("k", b"v", "linearizable")]

    with_cluster(test)


def test_write_waits_without_better_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "WATCH_EVERY_S", 0.01)
    monkeypatch.setattr(pool, "PROBE_S", 0.05)

    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        for node in nodes.values():
            node.answer = lambda request: SILENCE
        with pytest.raises(Lost, match="did not answer within"):
            await store.put("k", b"v", timeout_s=0.5)

    with_cluster(test)


def test_frozen_seed_is_skipped() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        nodes["n1"]._response = lambda request: SILENCE
        short_lived = Cluster([nodes["n1"].address, nodes["n2"].address], "demo")
        await short_lived.skip_frozen_seeds(0.05)
        await short_lived.put("k", b"v")
        await short_lived.close()
        assert asked(nodes) == ["n2"]

    with_cluster(test)


def test_only_last_node_has_no_alternative() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        for node in nodes.values():
            node.answer = lambda request: (refusing("unavailable") if request.has_alternative else served)(
                request
            )
        await store.put("k", b"v")
        assert sorted(asked(nodes)) == list(NAMES)

    with_cluster(test)


def test_last_refusal_is_raised() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        for node in nodes.values():
            node.answer = refusing("unavailable")
        with pytest.raises(NotServed, match="unavailable: as it is") as caught:
            await store.put("k", b"v")
        assert caught.value.definite
        assert sorted(asked(nodes)) == list(NAMES)

    with_cluster(test)


def test_refusal_before_dead_nodes() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        first = coordinators(store, "k")[0]
        nodes[first].answer = refusing("unavailable")
        for name in nodes.keys() - {first}:
            nodes[name].stop()
        with pytest.raises(NotServed) as caught:
            await store.put("k", b"v")
        assert caught.value.code == "unavailable"

    with_cluster(test)


def test_refusal_triggers_layout_update() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        five = {name: nodes[name] for name in NAMES[:4]}
        layout = know_each_other(five.values(), epoch=2)
        nodes["n5"].answer = refusing("unavailable")
        place = Placement(layout)
        moved = next(f"k{n}" for n in range(1000) if coordinators(store, f"k{n}")[0] == "n5")
        await store.put(moved, b"v")
        assert await comes_true(
            lambda: store.routing.placement is not None and store.routing.placement.epoch == 2, 5
        )
        for node in nodes.values():
            node.asked.clear()
        await store.put(moved, b"v")
        assert asked(nodes) == coordinators(store, moved)[:1]
        assert set(coordinators(store, moved)) == set(place.replicas(moved)[0])
        assert "n5" not in store.routing.nodes

    with_cluster(test, seeds=2)


def test_older_layout_is_ignored() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        know_each_other(nodes.values(), epoch=3)
        await store.locate_now(1)
        know_each_other(nodes.values(), epoch=2)
        await store.locate_now(1)
        assert store.routing.placement is not None
        assert store.routing.placement.epoch == 3

    with_cluster(test)


def test_open_cluster_with_dead_seeds() -> None:
    async def main() -> None:
        node, gone = FakeNode("n1", served), FakeNode("n2", served)
        node.bind()
        gone.bind()
        know_each_other([node], 1)
        gone._listener.close()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.serve)
            async with open_cluster([str(gone.address), str(node.address)], "demo") as store:
                assert await store.get("k") == b"v"
            with pytest.raises(NotSent, match="cannot be reached: Connection refused"):
                async with open_cluster([gone.address], "demo"):
                    pass
            nursery.cancel_scope.cancel()

    trio.run(main)


def test_exception_in_client_block() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        with pytest.raises(KeyError, match="mine"):
            async with open_cluster([nodes["n1"].address], "demo"):
                raise KeyError("mine")

    with_cluster(test, count=1)


def test_requests_share_few_connections() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        held: list[Request] = []

        def hold(request: Request) -> Response | str:
            if request.body != pool.PROBE:  # a slow machine gives the client time to probe the node
                held.append(request)
            return SILENCE

        nodes["n1"].answer = hold
        before = nodes["n1"].connections
        async with trio.open_nursery() as nursery:
            for number in range(6 * BUSY):
                nursery.start_soon(partial(store.put, f"k{number}", b"v", timeout_s=2 * LIMIT_S))
            assert await comes_true(lambda: len(held) == 6 * BUSY, LIMIT_S)
            assert nodes["n1"].connections - before == CONNECTIONS_MAX - 1
            nursery.cancel_scope.cancel()

    with_cluster(test, count=1)


def test_busy_connection_when_node_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        async def unreachable(*args: object) -> Client:
            raise NotSent("no more are let in")

        held: list[Request] = []

        def hold(request: Request) -> Response | str:
            held.append(request)
            return SILENCE if len(held) <= BUSY else served(request)

        nodes["n1"].answer = hold
        monkeypatch.setattr(Client, "open", unreachable)
        async with trio.open_nursery() as nursery:
            for number in range(BUSY):
                nursery.start_soon(store.put, f"k{number}", b"v")
            assert await comes_true(lambda: len(held) == BUSY, 5)
            await store.put("k", b"v")
            nursery.cancel_scope.cancel()

    with_cluster(test, count=1)


def test_operations_on_one_node() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        nodes["n4"].answer = refusing("unavailable")
        with pytest.raises(NotServed):
            await store.at(nodes["n4"].address).put("k", b"v")
        assert asked(nodes) == ["n4"]
        with pytest.raises(BadRequest):
            await store.at(nodes["n3"].address).put("", b"v")

    with_cluster(test)


def test_concurrent_start_shares_connections() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        nodes["n2"].answer = lambda request: SILENCE
        async with trio.open_nursery() as nursery:
            for number in range(6 * BUSY):
                nursery.start_soon(store.at(nodes["n2"].address).put, f"k{number}", b"v")
            assert await comes_true(lambda: len(nodes["n2"].asked) == 6 * BUSY, 5)
            assert nodes["n2"].connections <= CONNECTIONS_MAX
            nursery.cancel_scope.cancel()

    with_cluster(test, count=2)


def test_waiter_opens_own_connection() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        outcomes: list[str] = []

        async def put(number: int, patience_s: float) -> None:
            with trio.move_on_after(patience_s):
                try:
                    await store.at(nodes["n2"].address).put(f"k{number}", b"v")
                except NotSent:
                    outcomes.append("not sent")
                else:
                    outcomes.append("done")

        async with trio.open_nursery() as nursery:
            for number in range(CONNECTIONS_MAX):
                nursery.start_soon(put, number, 0)
            for number in range(3 * CONNECTIONS_MAX):
                nursery.start_soon(put, number, 5)
        assert outcomes == ["done"] * 3 * CONNECTIONS_MAX
        nodes["n3"].stop()
        start = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(3 * CONNECTIONS_MAX):
                nursery.start_soon(refused_by, store.at(nodes["n3"].address), number, outcomes)
        assert outcomes[3 * CONNECTIONS_MAX :] == ["not sent"] * 3 * CONNECTIONS_MAX
        assert trio.current_time() - start < 2

    with_cluster(test, count=3)


async def refused_by(node: Operations, number: int, outcomes: list[str]) -> None:
    try:
        await node.put(f"k{number}", b"v")
    except NotSent:
        outcomes.append("not sent")


def test_write_to_leaving_node() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        leaver, stayers = nodes["n3"], [nodes["n1"], nodes["n2"]]
        asked_at = trio.Event()

        def hold(request: Request) -> Response | str:
            asked_at.set()
            return SILENCE

        leaver.answer = hold
        outcomes: list[str] = []

        async def put() -> None:
            try:
                await store.at(leaver.address).put("k", b"v", timeout_s=1)
            except Lost as error:
                outcomes.append(str(error))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(put)
            await asked_at.wait()
            know_each_other(stayers, 2, epoch=3)
            await store.locate_now(1)
        assert [outcome.partition(" within")[0].partition(",")[0] for outcome in outcomes] == [
            f"node at {leaver.address} did not answer"
        ]
        await store.locate_now(1)
        assert await comes_true(lambda: not leaver.open, 5)

    with_cluster(test, count=3)


def test_connection_opened_after_close() -> None:
    async def test(nodes: dict[str, FakeNode], store: Cluster) -> None:
        node = store.at(nodes["n2"].address)
        outcomes: list[str] = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(refused_by, node, 1, outcomes)
            await trio.lowlevel.checkpoint()
            await store.close()
        assert outcomes == ["not sent"]

    with_cluster(test, count=2)


def test_last_node_has_all_the_time_left_to_connect(monkeypatch: pytest.MonkeyPatch) -> None:
    limits = []

    async def fail(host: str, port: int, cluster: str, timeout_s: float, security: Security) -> Client:
        limits.append(timeout_s)
        raise NotSent("no answer")

    async def main() -> None:
        with pytest.raises(NotSent):
            async with open_cluster(["127.0.0.1:1", "127.0.0.1:2"], "demo", timeout_s=60):
                pass

    monkeypatch.setattr(pool, "CONNECT_S", 1.0)
    monkeypatch.setattr(Client, "open", fail)
    trio.run(main)
    first, last = limits
    assert first <= 1 < last
