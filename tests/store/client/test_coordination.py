"""Watches, leases, locks and ranges, through the clients for trio, asyncio and blocking code."""

from __future__ import annotations

import asyncio
import inspect
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import anyio
import pytest
import trio
import trio.testing

from stormcellar.store.client import (
    Access,
    BadRequest,
    BlockingCluster,
    Entry,
    LeaseLost,
    Locked,
    Lost,
    Mismatch,
    NotSent,
    NotServed,
    Operations,
    StoreError,
    WrongKind,
    open_cluster,
    streams,
)
from stormcellar.store.client.deletion import CONCURRENT_KEYS
from stormcellar.store.core.messages import Done, Found, Scan, Scanned, Transact
from tests.support.runtimes import Nodes, in_a_thread


@pytest.fixture
def seeds():
    with in_a_thread(Nodes(3)) as addresses:
        yield addresses


@pytest.fixture
def store(seeds):
    with open_cluster(seeds, "demo") as opened:
        yield opened


@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_event_loops_share_operations(seeds, run):
    async def main():
        async with open_cluster(seeds, "demo") as store:
            assert await store.incr("hits", 2) == 2
            changes = store.watch("job")
            with pytest.raises(KeyError):  # noqa: PT012
                async with store.election("job", b"me", 60) as token:
                    assert (await anext(changes)).revision == token
                    assert await store.leader("job") == (b"me", token)
                    raise KeyError
            assert await anext(changes) == Entry("job", None, 0)
            await changes.aclose()

    run(main)


@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_lease_is_renewed_in_background(seeds, run):
    async def main():
        async with open_cluster(seeds, "demo") as store, store.lease(2) as lease:
            revision = await lease.put("k", b"v")
            first = await store.entry("k")
            while (entry := await store.entry("k")) == first:
                await store.loop.sleep(0.05)
            assert entry.revision == revision
            assert entry.expires_ms > first.expires_ms

    run(main)


def test_blocking_client_has_all_operations():
    names = [name for name, _ in inspect.getmembers(Operations, inspect.isfunction) if name[0] != "_"]
    assert [name for name in names if not hasattr(BlockingCluster, name)] == []


def test_lock_excludes_threads(store):
    tokens = []

    def work():
        for _ in range(3):
            with store.lock("job", 60) as token:
                tokens.append(token)
                store.put("count", b"%d" % (int(store.get("count") or 0) + 1))

    threads = [threading.Thread(target=work) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert store.get("count") == b"9"
    assert tokens == sorted(set(tokens))


def test_crashed_holder_loses_lock(store):
    crashed = store.lock("job", 0.2)
    first = crashed.acquire()
    with store.lock("job", 60) as second:
        assert second > first
        assert not crashed.is_held
        with pytest.raises(LeaseLost):
            crashed.release()
        with pytest.raises(Locked):
            store.lock("job", wait_s=0).acquire()
        assert store.leader("job").token == second


def test_lost_lease_ends_its_block(store):
    with pytest.raises(LeaseLost), store.lease(60) as lease:  # noqa: PT012
        lease.put("a", b"mine")
        lease.put("b", b"mine")
        store.put("a", b"theirs")
    assert (store.get("a"), store.get("b")) == (b"theirs", None)


def test_blocking_token_waits_for_loss(store):
    with pytest.raises(LeaseLost), store.lock("job", 1) as token:  # noqa: PT012
        store.delete("job")
        assert token.wait_lost(10)
    assert not token.is_held


def after_each_write(bridge, interrupt):
    """Calls `interrupt` in the client's thread when a write has been carried out, before its caller knows."""
    submit = bridge.submit

    class Spy:
        def __init__(self, cluster):
            self._cluster = cluster

        async def request(self, body, timeout_s):
            response = await self._cluster.request(body, timeout_s)
            if type(body) is Transact:
                interrupt()
            return response

    bridge.submit = lambda job: submit(lambda cluster: job(Spy(cluster)))


@pytest.mark.parametrize("by", ["task", "anyio"])
@pytest.mark.parametrize("what", ["acquire", "block", "put"])
def test_asyncio_cancellation_leaves_nothing(seeds, store, by, what):
    async def hold(opened):
        loop = asyncio.get_running_loop()
        with anyio.CancelScope() as scope:
            cancels = [scope.cancel if by == "anyio" else asyncio.current_task().cancel]
            if what != "block":
                after_each_write(opened._bridge, lambda: cancels and loop.call_soon_threadsafe(cancels.pop()))
            async with opened.lease(600) if what == "put" else opened.lock("job", 600) as held:
                await held.put("job", "mine") if what == "put" else cancels and cancels.pop()()
                await anyio.sleep_forever()

    async def main():
        async with open_cluster(seeds, "demo") as opened:
            await asyncio.wait([task := asyncio.create_task(hold(opened))])
            assert task.cancelled() or task.result() is None

    asyncio.run(main())
    assert store.get("job") is None


def test_interrupted_acquire_leaves_nothing(store):
    caller, is_raised = threading.get_ident(), threading.Event()

    def stop(*_):
        is_raised.set()
        raise TimeoutError

    def interrupt():
        if not is_raised.is_set():
            signal.pthread_kill(caller, signal.SIGUSR1)
            is_raised.wait(10)

    after_each_write(store._bridge, interrupt)
    before = signal.signal(signal.SIGUSR1, stop)
    try:
        with pytest.raises(TimeoutError):
            store.lock("job", 600).acquire()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert store.get("job") is None


def test_close_ends_watch_and_wait(store):
    store.lock("job", 600).acquire()
    changes = store.watch("job")
    next(changes)
    with ThreadPoolExecutor() as threads:
        watching, waiting = threads.submit(list, changes), threads.submit(store.lock("job").acquire)
        store.close()
        assert watching.result(10) == []
        assert isinstance(waiting.exception(10), NotSent | Lost)


@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_close_ends_async_watch(seeds, run):
    async def main():
        async with open_cluster(seeds, "demo") as store:
            leaders = store.leaders("job")
            assert await anext(leaders) is None
        assert [leader async for leader in leaders] == []

    run(main)


def test_text_is_stored_as_utf8(store):
    store.put("k", "é")
    store.cas("k", "é", "a")
    store.cas("k", "a", "b", ttl_ms=60_000)
    revision = store.put_if("j", "c", 0)
    store.transact([Access("revision", "j", str(revision)), Access("append", "k", "é")])
    assert store.get("k") == "bé".encode()
    with store.election("primary", "me"):
        assert store.leader("primary").value == b"me"
    for bucket in ("set", "map"):
        store.admin("bucket", bucket=bucket, n="3", conflict=bucket)
    store.change_elements("set/1", ["ab"], level="all")
    store.change_fields("map/1", {"name": "ann"}, level="all")
    assert (store.elements("set/1"), store.fields("map/1")) == ({b"ab"}, {"name": b"ann"})
    for unclear in (lambda: store.change_elements("set/1", "ab"), lambda: store.put("k", "\udc80")):
        with pytest.raises(BadRequest):
            unclear()


def test_lock_refuses_ordinary_key(store):
    store.put("job", b"data")
    with pytest.raises(WrongKind):
        store.lock("job").acquire()


def test_conditions_name_revisions(store):
    first = store.put_if("k", b"1", 0)
    for stale in (lambda: store.put_if("k", b"2", 0), lambda: store.delete_if("k", first + 1)):
        with pytest.raises(Mismatch):
            stale()
    store.delete_if("k", first)
    assert store.put_if("k", b"1", 0, ttl_ms=60_000) > first
    store.expire("k", 0)
    assert store.entry("k").expires_ms == 0


def test_watch_resumes_from_known_revisions(store):
    known = {f"a/{name}": store.put_if(f"a/{name}", b"old", None) for name in "123"}
    store.put("a/1", b"new")
    store.delete("a/2")
    changes = store.watch("a/", prefix=True, known=known)
    assert [next(changes)[:2] for _ in range(2)] == [("a/1", b"new"), ("a/2", None)]
    store.put("a/4", b"brief", ttl_ms=500)
    assert [next(changes)[:2] for _ in range(2)] == [("a/4", b"brief"), ("a/4", None)]


def test_bounds_and_prefix_deletion(store):
    for key in ("a", "b/1", "b/2", "b/3", "c"):
        store.put(key, b"v")
    assert [key for key, _ in store.scan(after="a", before="b/3", page=1)] == ["b/1", "b/2"]
    with pytest.raises(BadRequest):
        store.delete_prefix("")
    assert store.delete_prefix("b/") == 3
    assert [key for key, _ in store.scan()] == ["a", "c"]


@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_prefix_deletion_is_concurrent(seeds, run):
    async def main():
        async with open_cluster(seeds, "demo") as store:
            for number in range(5):
                await store.put(f"a/{number}", b"v")
            delete, begun = store.delete, []

            async def when_all_have_begun(key, *arguments):
                begun.append(key)
                while len(begun) < 5:
                    await store.loop.sleep(0.001)
                await delete(key, *arguments)

            store.delete = when_all_have_begun
            assert await store.delete_prefix("a/") == 5
            assert [key async for key, _ in store.scan()] == []

    run(main)


@pytest.mark.parametrize(
    ("errors", "definite"),
    [
        ([NotSent("down"), NotSent("down")], True),
        ([NotSent("down"), Lost("silent")], False),
        ([NotSent("down"), None], False),
    ],
)
async def test_failed_prefix_deletion(errors, definite):
    class Failing(Operations):
        async def request(self, body, timeout_s=0):
            if isinstance(body, Scan):
                return Scanned(0, (("a0", Found(0, b"")), ("a1", Found(0, b""))), False, {})
            await trio.testing.wait_all_tasks_blocked()
            if error := errors[int(body.key[1])]:
                raise error
            return Done(0)

    with pytest.raises(StoreError) as raised:
        await Failing().delete_prefix("a")
    assert raised.value.definite == definite


async def test_prefix_deletions_share_their_limit():
    in_progress = []

    class Slow(Operations):
        async def request(self, body, timeout_s=0):
            if isinstance(body, Scan):
                return Scanned(0, tuple([(f"a{number}", Found(0, b"")) for number in range(100)]), False, {})
            in_progress.append(body)
            return await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(Slow().delete_prefix, "a")
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert len(in_progress) == CONCURRENT_KEYS + 9


def test_blocking_read_model(store):
    def add(rows, stream, event):
        rows.put("sum", rows.get("sum", 0) + event.data)

    store.admin("bucket", bucket="s", n="3", conflict="stream")
    for amount in (2, 3):
        store.append("s/1", "paid", amount)
    store.project("s/", "model", add, until_idle=True)
    store.rebuild("s/", "model", add)
    assert list(store.read_rows("model")) == [("sum", 5)]


async def test_follower_scans_only_once():
    nodes, scans = Nodes(1), []
    async with nodes.running(), open_cluster(nodes.addresses.values(), "demo") as store:
        await store.admin("bucket", bucket="s", n="1", conflict="stream")
        request = store.request
        store.request = lambda body, timeout_s: scans.append(type(body) is Scan) or request(body, timeout_s)
        events = streams.follow(store, "s/", {})
        for number in range(1, 40):
            await streams.append(store, "s/1", "paid")
            assert (await anext(events))[1].version == number
        assert sum(scans) == 1
        await events.aclose()


@pytest.mark.parametrize("kind", ["counter", "set", "siblings"])
def test_unwatchable_keys_are_refused(store, kind):
    store.admin("bucket", bucket="b", n="3", conflict=kind)
    store.put("weak/1", "v", "all")
    for key, prefix in (("b/1", False), ("b/", True), ("weak/1", False), ("weak/", True)):
        with pytest.raises(NotServed) as refused:
            next(store.watch(key, prefix=prefix))
        assert refused.value.code == "bad-request"


def test_green_threads_are_refused(seeds, monkeypatch):
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=lambda name: True))
    with pytest.raises(RuntimeError, match="gthread"):
        BlockingCluster(seeds, "demo").get("k")


def test_closed_client_refuses(seeds):
    with open_cluster(seeds, "demo") as store:
        pass
    with pytest.raises(NotSent):
        store.get("k")


FORKING = """
import os, sys
from stormcellar.store.client import BlockingCluster
store = BlockingCluster(sys.argv[1], "demo")
store.incr("n")
if child := os.fork():
    assert os.waitpid(child, 0)[1] == 0
print(store.incr("n"))
"""


@pytest.mark.real
def test_client_works_after_fork(seeds):
    words = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING, ",".join(seeds)]
    ended = subprocess.run(words, capture_output=True, text=True, check=True)
    assert (ended.stdout.split(), ended.stderr) == (["2", "3"], "")
