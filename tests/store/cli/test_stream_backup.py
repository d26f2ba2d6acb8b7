"""Streams through deletion, `kv dump` and `kv load`, on nodes without I/O."""

from __future__ import annotations

import json
from argparse import Namespace
from contextlib import closing

import pytest
import trio

from stormcellar.store.cli import backup
from stormcellar.store.cli.dump_file import DumpFile, first_line, last_line
from stormcellar.store.cli.output import Output
from stormcellar.store.cli.session import CommandSession
from stormcellar.store.client import Access, project, read_row, streams
from stormcellar.store.client.routing import Routing
from stormcellar.store.core.data.streams import LATEST_MAX, chunk_key
from stormcellar.store.core.messages import Bucket, Scan, Transact, Transacted
from stormcellar.store.web.routes import OwnNode
from tests.support.scripted_driver import ScriptedDriver


class Store(OwnNode):
    """A cluster with its client. `before` is awaited with each request, if it is set."""

    def __init__(self):
        super().__init__(self._call)
        self.cluster, self.routing, self.before = ScriptedDriver(3), Routing([]), None
        self.cluster.admin("n1", "bucket", bucket="account", n="3", conflict="stream")

    async def _call(self, body, timeout_s):
        await trio.lowlevel.checkpoint()
        if self.before:
            await self.before(body)
        return self.cluster.call("n1", body)

    async def fill(self, kind, count, stream="account/1"):
        await self.transact([Access("event", stream, b'{"type": "%s"}' % kind.encode())] * count)
        self.cluster.run_for(1)

    async def kinds(self, stream="account/1"):
        return "".join([event.type async for event in streams.read(self, stream)])

    async def keys(self):
        return [key async for key, _ in self.scan()]


@pytest.fixture
def dump(tmp_path, monkeypatch):
    """Dumps a store, and returns a function that loads the dump into one."""

    async def dump(store):
        written = []
        monkeypatch.setattr(backup, "write", written.append)
        await backup.dump(CommandSession(store, [], Namespace(prefix="", timeout=5), Output(True)))
        (tmp_path / "dump").write_bytes(b"".join(written))
        return load

    async def load(store, existing="keep"):
        with closing(DumpFile(str(tmp_path / "dump"))) as file:
            args = Namespace(dump=file, existing=existing, buckets=False, serve="complete", timeout=5)
            assert await backup.load(CommandSession(store, [], args, Output(True))) == 0

    return dump


@pytest.mark.parametrize("in_transaction", [False, True])
async def test_delete_removes_all_events(in_transaction):
    store = Store()
    await store.fill("B", 40, "account/1/00000000")
    others = await store.keys()
    await store.fill("A", 70)
    await (store.transact([Access("delete", "account/1")]) if in_transaction else store.delete("account/1"))
    assert await store.keys() == others


@pytest.mark.parametrize(("existing", "expected"), [("keep", "M" * 5), ("overwrite", "X" * 40)])
async def test_load_never_mixes_streams(dump, existing, expected):
    store, other = Store(), Store()
    await store.fill("M", 5)
    await other.fill("X", 40)
    await (await dump(other))(store, existing)
    await store.fill("N", 30)
    assert await store.kinds() == expected + "N" * 30


@pytest.mark.parametrize("loads", [False, True])
async def test_leftover_chunk_is_replaced(dump, loads):
    """Earlier releases left the chunks of a deleted stream behind."""
    store, other = Store(), Store()
    await other.fill("X", 40)
    key = chunk_key("account/1", 1)
    await store.cas(key, None, await other.get(key))
    if loads:
        await other.delete("account/1")
        await other.fill("A", 40)
        await (await dump(other))(store)
    else:
        await store.fill("A", 40)
    assert await store.kinds() == "A" * 40


async def test_interrupted_load_is_completed(dump):
    store = Store()
    await store.fill("A", 40)
    load = await dump(store)
    await store.delete(chunk_key("account/1", 1))
    await store.fill("B", 40)
    await load(store)
    assert await store.kinds() == "A" * 40 + "B" * 40


async def count(rows, stream, event):
    rows.put("events", await rows.get("events", 0) + 1)


async def test_model_dumped_under_writes(dump, monkeypatch):
    """Before each page of the dump, which has one key, an event is appended and projected."""
    store, restored = Store(), Store()

    async def write(body):
        if isinstance(body, Scan):
            store.before = None
            await store.fill("A", 1)
            await project(store, "account/", "model", count, until_idle=True)
            store.before = write

    await write(Scan("", "", 1, "one"))
    pages = store.scan_pages
    monkeypatch.setattr(store, "scan_pages", lambda *given, **more: pages(*given, **more | {"page": 1}))
    await (await dump(store))(restored)
    await restored.fill("B", 3)
    for _ in range(2):
        await project(restored, "account/", "model", count, until_idle=True)
        assert await read_row(restored, "model", "events") == len(await restored.kinds())
        assert await restored.get("model") == b"2"


def test_busy_stream_is_split():
    cluster, answers = Store().cluster, []
    body = Transact((Access("event", "account/1", b'{"type": "a"}'),) * 100)

    def again(answer=None):
        answers.append(answer)
        if len(answers) <= 10:
            cluster.ask("n1", body, again, 5000)

    again()
    cluster.run_until(lambda: not cluster.waiting)
    assert isinstance(answers[-1], Transacted)
    state = cluster.nodes["n1"]._replica.acceptor("account/1").state
    assert state.value.count(b"\n") <= 3 * 100 + LATEST_MAX


@pytest.mark.parametrize("is_down", [False, True])
async def test_dump_with_small_buckets(monkeypatch, capsys, is_down):
    """An earlier release has created them."""
    store, written = Store(), []
    with monkeypatch.context() as patch:
        patch.setattr("stormcellar.store.core.ownership.changes.fewest_replicas", lambda layout: 1)
        patch.setattr("stormcellar.store.core.ownership.requests.RESERVED", "/")
        store.cluster.admin("n1", "bucket", bucket="cache", n="2", conflict="lww")
        store.cluster.admin("n1", "bucket", bucket="\0odd", n="3", conflict="lww")
    for key in ("b", "cache/1", "d"):
        await store.put(key, b"v")
    await store.fill("a", 1)
    if is_down:
        store.cluster.stop("n3")
    monkeypatch.setattr(backup, "write", written.append)
    status = await backup.dump(CommandSession(store, [], Namespace(prefix="", timeout=5), Output(True)))
    first, *entries = map(json.loads, b"".join(written).splitlines())
    if not is_down:  # otherwise a load must not take the dump for complete
        assert entries.pop()["end"]
    assert [bucket["name"] for bucket in first["buckets"]] == ["account", "cache"]
    assert [entry["key"] for entry in entries] == (
        ["b", "d", "account/1"] if is_down else ["b", "cache/1", "d", "account/1"]
    )
    assert (bool(status), "'cache'" in capsys.readouterr().err) == (is_down, is_down)


async def test_load_enlarges_small_buckets(tmp_path):
    (tmp_path / "dump").write_bytes(first_line([Bucket("cache", 1, "set")]) + last_line(0))
    store = Store()
    with closing(DumpFile(str(tmp_path / "dump"))) as file:
        args = Namespace(dump=file, existing="keep", timeout=5, buckets=True, serve="complete")
        assert await backup.load(CommandSession(store, [], args, Output(True))) == 0
    assert store.cluster.newest().buckets["cache"] == Bucket("cache", 3, "set")
