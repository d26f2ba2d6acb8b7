"""Revisions, watches and locks by HTTP, on a running node."""

from __future__ import annotations

import json
import socket
import struct

import pytest
import trio

from stormcellar.store.web import http as server
from stormcellar.store.web import routes
from tests.support.http_client import ask, replies
from tests.support.runtimes import Nodes


@pytest.fixture
def nodes():
    return Nodes(1, http=True)


@pytest.fixture
async def http(nodes):
    async def send(method, target, body=b""):
        return await ask(nodes.http["n1"].port, method, target, body, {"Content-Type": "application/json"})

    async with nodes.running():
        yield send


def lines(reply):
    return [json.loads(line) for line in reply.body.splitlines()]


async def test_conditions_and_expiry(http):
    revision = (await http("PUT", "/kv/k?revision=0&ttl_ms=60000", b"1")).headers["x-revision"]
    assert (await http("PUT", "/kv/k?absent&ttl_ms=5", b"2")).status == 409
    assert "x-expires-ms" in (await http("GET", "/kv/k?revision")).headers
    assert (await http("POST", f"/kv/k?revision={revision}", b'{"ttl_ms": 0}')).status == 204
    assert lines(await http("GET", "/kv?revision"))[0] == {
        "key": "k",
        "value": "1",
        "revision": int(revision),
    }
    assert lines(await http("POST", "/kv/k", b'{"incr": 4}')) == [{"count": 5}]
    assert (await http("DELETE", f"/kv/k?revision={revision}")).status == 409
    assert (await http("DELETE", "/kv/k?expect=5")).status == 204


async def test_ranges(http):
    for key in ("a1", "a2", "b"):
        await http("PUT", f"/kv/{key}")
    assert [line.get("key") for line in lines(await http("GET", "/kv?before=a2"))] == ["a1", None]
    assert (await http("DELETE", "/kv")).status == 400
    assert lines(await http("DELETE", "/kv?prefix=a")) == [{"deleted": 2}]


async def test_watch_waits_for_change(http):
    await http("PUT", "/kv/a/1", b"1")
    first, end = lines(await http("GET", "/watch?prefix=a/"))
    assert (first["key"], end["restarts"]) == ("a/1", True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(http, "PUT", "/kv/a/1", b"2")
        assert (await http("GET", f"/kv/a/1?revision={first['revision']}&wait_ms=9000")).body == b"2"
    second, end = lines(await http("GET", f"/watch?prefix=a/&wait_ms=9000&cursor={end['cursor']}"))
    assert (second["value"], end["restarts"]) == ("2", False)


async def test_unwatchable_key_is_refused(http):
    await http("PUT", "/kv/k?level=all", b"1")
    for target in ("/watch?prefix=k", "/kv/k?revision&wait_ms=9000"):
        assert (await http("GET", target)).status == 400


async def test_lock_and_its_token(http):
    [held] = lines(await http("POST", "/locks/job", b'{"value": "me"}'))
    assert (await http("POST", "/locks/job", b"{}")).status == 423
    assert lines(await http("GET", "/locks/job")) == [{"value": "me", **held}]
    for method, status in (("PUT", 204), ("DELETE", 204), ("PUT", 409)):
        assert (await http(method, f"/locks/job?token={held['token']}")).status == status
    assert (await http("GET", "/locks/job")).status == 404


@pytest.mark.parametrize("named_by", ["POST", "PUT"])
async def test_renewal_keeps_long_ttl(http, named_by):
    async def expiry():
        return int((await http("GET", "/kv/job?revision")).headers["x-expires-ms"])

    [held] = lines(await http("POST", "/locks/job" + "?ttl_ms=600000" * (named_by == "POST"), b"{}"))
    renewal = f"/locks/job?token={held['token']}"
    if named_by == "PUT":
        await http("PUT", renewal + "&ttl_ms=600000")
    before = await expiry()
    assert (await http("PUT", renewal)).status == 204
    assert await expiry() >= before
    await http("DELETE", renewal)
    assert [line["key"] for line in lines(await http("GET", "/kv"))[:-1]] == []


async def waiting(nodes, count):
    while nodes.runtimes["n1"]._http._connections.waiting != count:  # noqa: ASYNC110
        await trio.sleep(0.005)


async def begin(nodes, line):
    stream = await trio.open_tcp_stream(*nodes.http["n1"])
    head = "Host: localhost\r\nContent-Type: application/json\r\nContent-Length: 2"
    await stream.send_all(f"{line} HTTP/1.1\r\n{head}\r\n\r\n{{}}".encode())
    await waiting(nodes, 1)
    return stream


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("line", ["POST /locks/job?wait_ms=600000", "GET /kv/k?revision=0&wait_ms=600000"])
async def test_disconnect_ends_wait(http, nodes, line, resets):
    [held] = lines(await http("POST", "/locks/job?ttl_ms=60000", b"{}"))
    async with await begin(nodes, line) as stream:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
    await waiting(nodes, 0)
    await http("DELETE", f"/locks/job?token={held['token']}")
    assert (await http("GET", "/locks/job")).status == 404


async def test_wait_keeps_pipelined_request(http, nodes):
    async with await begin(nodes, "GET /kv/k?revision=0&wait_ms=600000") as stream:
        await stream.send_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await stream.send_eof()
        early = await stream.receive_some()
        await http("PUT", "/kv/k", b"1")
        first, second = replies(early + b"".join([data async for data in stream]))
    assert (first.body, second.status) == (b"1", 200)


async def test_waits_leave_room_for_renewals(http, nodes, monkeypatch):
    [held] = lines(await http("POST", "/locks/job", b"{}"))
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    monkeypatch.setattr(server, "WAITING_MAX", 1)
    async with await begin(nodes, "GET /kv/k?revision=0&wait_ms=600000"):
        assert (await http("GET", "/watch?wait_ms=600000")).status == 503
        assert (await http("PUT", f"/locks/job?token={held['token']}")).status == 204


@pytest.mark.parametrize(
    ("written", "query"), [("linearizable", "level=one"), ("quorum", ""), ("quorum", "revision")]
)
async def test_missing_key_names_other_level(http, monkeypatch, written, query):
    monkeypatch.setattr(routes, "HINT_S", 60)
    assert lines(await http("GET", f"/kv/k?{query}")) == [{"value": None}]
    assert lines(await http("GET", "/status"))[0]["requests_served"] == 1
    await http("PUT", f"/kv/k?level={written}", b"v")
    reply = await http("GET", f"/kv/k?{query}")
    assert (reply.status, lines(reply)) == (404, [{"value": None, "other_level": written}])
    await http("DELETE", f"/kv/k?level={written}")
    assert lines(await http("GET", f"/kv/k?{query}")) == [{"value": None}]


async def test_metrics_count_keys(http):
    for level in "linearizable", "quorum":
        await http("PUT", f"/kv/k?level={level}", b"v")
    while b'data{name="counted"} 1' not in (metrics := (await http("GET", "/metrics")).body):
        pass
    assert b'stormcellar_data{name="keys"} 2' in metrics
    assert b'stormcellar_data{name="bytes"}' in metrics
