"""Clients and HTTP with the largest events, rows and values, on running nodes."""

from __future__ import annotations

import json

import pytest

from stormcellar.store.client import project, read_row, streams
from tests.support.http_client import ask
from tests.support.runtimes import Nodes

EVENTS = 100
pytestmark = pytest.mark.slow


@pytest.fixture
def nodes():
    return Nodes(1, http=True)


@pytest.fixture
async def store(nodes):
    async with nodes.running():
        client = await nodes.open("n1")
        await client.admin("bucket", 60, bucket="log", n="1", conflict="stream")
        for _ in range(EVENTS):
            await streams.append(client, "log/a", "noted", "x" * 29_000, timeout_s=60)
        yield client
        await client.close()


async def test_http_pages_of_events(nodes, store):
    async def lines(method, target, body=b""):
        reply = await ask(nodes.http["n1"].port, method, target, body, {"Content-Type": "application/json"})
        return [json.loads(line) for line in reply.body.splitlines()]

    *first, end = await lines("GET", "/streams/log/a")
    assert end == {"more": True}
    *rest, end = await lines("GET", f"/streams/log/a?after={len(first)}")
    assert (len(first + rest), end) == (EVENTS, {"more": False})
    *followed, end = await lines("POST", "/streams?prefix=log/", b"{}")
    assert end["position"]["log/a"] == len(followed) < EVENTS


async def test_model_with_large_rows(store):
    async def update(rows, stream, event):
        rows.put(str(event.version), event.data * 4)

    await project(store, "log/", "model", update, until_idle=True)
    assert await read_row(store, "model", str(EVENTS))


async def test_inspect_largest_value():
    nodes, value = Nodes(3), bytes(1 << 20)
    async with nodes.running():
        client = await nodes.open("n1")
        await client.put("k", value, "all", 60)
        assert [copy.value for copy in (await client.inspect("k", 60)).values()] == [value] * 3
        await client.close()
