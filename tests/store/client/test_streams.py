"""Streams of events and read models, on nodes without I/O."""

from __future__ import annotations

import itertools
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import trio

from stormcellar.store.client import (
    Access,
    Mismatch,
    NotServed,
    Operations,
    StoreError,
    project,
    read_models,
    read_row,
    read_rows,
    rebuild,
    streams,
)
from stormcellar.store.client.read_models import Rows
from stormcellar.store.core.data.streams import (
    CHUNK,
    DEPTH_MAX,
    EVENT_BYTES_MAX,
    LATEST_MAX,
    Event,
    chunk_key,
)
from stormcellar.store.core.messages import Body, Done, Response
from stormcellar.store.core.options import SECOND
from stormcellar.store.web.messages import HttpRequest, Refusal
from stormcellar.store.web.routes import OwnNode, Routes
from tests.support.scripted_driver import BEGIN, ScriptedDriver

Test = Callable[[Operations], Awaitable[None]]


@pytest.fixture
def cluster() -> ScriptedDriver:
    nodes = ScriptedDriver(3)
    assert isinstance(nodes.admin("n1", "bucket", bucket="account", n="3", conflict="stream"), Done)
    return nodes


def run(cluster: ScriptedDriver, test: Test, node: str = "n1") -> None:
    async def ask(body: Body, timeout_s: float) -> Response:
        await trio.lowlevel.checkpoint()
        return cluster.call(node, body)

    trio.run(test, OwnNode(ask))


def nested(depth: int) -> bytes:
    return b"[" * depth + b"]" * depth


async def events(store: Operations, after: int = 0) -> list[Event]:
    return [event async for event in streams.read(store, "account/7", after)]


def test_appended_events_are_read(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        assert await streams.append(store, "account/7", "opened") == 1
        data = {"amount": 5, "note": "ü\n"}
        assert await streams.append(store, "account/7", "deposited", data, expect_version=1) == 2
        first, second = await events(store)
        assert (first.version, first.type, first.data) == (1, "opened", None)
        assert (second.version, second.type, second.data) == (2, "deposited", data)
        assert await events(store, after=1) == [second]
        with pytest.raises(Mismatch):
            await streams.append(store, "account/7", "closed", expect_version=1)
        assert len(await events(store)) == 2

    run(cluster, test)


def test_version_as_condition_of_reads(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        await streams.append(store, "account/7", "opened")
        await store.put("x", b"1")
        for version, found in ((b"1", (None, b"1")), (b"0", None)):
            steps = [Access("version", "account/7", version), Access("read", "x")]
            if found is None:
                with pytest.raises(Mismatch):
                    await store.transact(steps)
            else:
                assert await store.transact(steps) == found

    run(cluster, test)


def test_repeated_append_takes_effect_once(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        for _ in range(2):
            assert await streams.append(store, "account/7", "opened", expect_version=0, id="a") == 1
        with pytest.raises(Mismatch):
            await streams.append(store, "account/7", "opened", expect_version=0, id="b")
        assert len(await events(store)) == 1

    run(cluster, test)


@pytest.mark.parametrize("size", [1, EVENT_BYTES_MAX - 200])
def test_long_stream_is_split(cluster: ScriptedDriver, size: int) -> None:
    count = 3 * LATEST_MAX + 5

    async def test(store: Operations) -> None:
        for number in range(count):
            await streams.append(store, "account/7", "paid", "x" * size + str(number))
        assert await store.get(chunk_key("account/7", 1)) is not None
        for after in (0, 1, CHUNK - 1, CHUNK, count - 1, count):
            found = await events(store, after)
            assert [event.version for event in found] == list(range(after + 1, count + 1))
            assert [event.data for event in found] == ["x" * size + str(at) for at in range(after, count)]

    run(cluster, test)


def test_longest_name_of_stream(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        names = ["account/" + "x" * 1015 + end for end in "ab"]
        for name in names:
            await store.transact([Access("event", name, b'{"type": "%s"}' % name[-1].encode())] * LATEST_MAX)
            cluster.run_for(1)
        for name in names:
            assert await store.get(chunk_key(name, 1)) is not None
            assert [event.type async for event in streams.read(store, name)] == [name[-1]] * LATEST_MAX

    run(cluster, test)


@pytest.mark.parametrize(
    "data",
    [b"19.90", b"12345678901234567.89", b'{"a":1,"id":"x"}', b'"%s"' % (b"[" * 999), nested(DEPTH_MAX)],
    ids=range(5),
)
def test_data_stay_as_sent(cluster: ScriptedDriver, data: bytes) -> None:
    async def test(store: Operations) -> None:
        routes = Routes(store.request, lambda status: b"", lambda key: "linearizable")
        headers, event = {"content-type": "application/json"}, b'{"type": "a", "data": %s}' % data
        await routes.reply(HttpRequest("POST", b"/streams/account/7", b"", headers, event))
        for request in (
            HttpRequest("GET", b"/streams/account/7", b"", {}, b""),
            HttpRequest("POST", b"/streams", b"prefix=account/", headers, b"{}"),
        ):
            assert b'"data":%s}\n' % data in (await routes.reply(request)).body

    run(cluster, test)


def test_deep_event_of_earlier_release(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        await store.cas("account/7", None, b'{"version":1,"time_ms":1,"type":"a","data":%s}\n' % nested(999))
        assert await streams.append(store, "account/7", "b") == 2
        found = [bytes(event.data) async for event in streams.read(store, "account/7", raw=True)]
        assert found == [nested(999), b"null"]

    run(cluster, test)


def test_missing_events_are_reported(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        for _ in range(LATEST_MAX + 9):
            await streams.append(store, "account/7", "paid")
        await store.delete(chunk_key("account/7", 1))
        with pytest.raises(StoreError):
            await events(store)

    run(cluster, test)


def test_time_of_events_is_the_clusters(cluster: ScriptedDriver) -> None:
    """One of three clocks is an hour ahead or behind."""

    async def test(store: Operations) -> None:
        await streams.append(store, "account/7", "paid")

    for ahead in (3600, -3600, 0):
        cluster.clock_lag["n1"] = -ahead * SECOND
        cluster.restart("n1")
        cluster.run_for(1)
        run(cluster, test)
    times: list[int] = []

    async def read(store: Operations) -> None:
        times.extend([event.time_ms for event in await events(store)])

    run(cluster, read)
    assert times == sorted(times)
    assert all(abs(time_ms - BEGIN // 1_000_000) < 60_000 for time_ms in times)


def test_one_of_two_clocks_ahead(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        await streams.append(store, "account/7", "paid")
        [event] = await events(store)
        assert abs(event.time_ms - BEGIN // 1_000_000) < 60_000

    cluster.run_for(1)
    cluster.clock_lag["n2"] = -365 * 86_400 * SECOND
    cluster.stop("n3")
    for name in ("n2", "n1"):
        cluster.restart(name)
    run(cluster, test)


@pytest.mark.parametrize(
    ("key", "event"),
    [
        ("account/7", b"5"),
        ("account/7", b'{"type": ""}'),
        ("account/7", b'{"type": "a", "version": 1}'),
        ("account/7", b'{"type": "a", "data": "%s"}' % (b"x" * EVENT_BYTES_MAX)),
        ("account/7", b'{"type": "a"'),
        ("account/7", b"\xff"),
        ("account/7", b'{"type": "a", "data": 1e999}'),
        *[
            pytest.param("account/7", b'{"type": "a", "data": %s}' % nested(depth), id=f"depth {depth}")
            for depth in (DEPTH_MAX + 1, 900, 100_000)
        ],
        ("other/7", b'{"type": "a"}'),
        ("7", b'{"type": "a"}'),
    ],
)
def test_invalid_event_is_refused(cluster: ScriptedDriver, key: str, event: bytes) -> None:
    async def test(store: Operations) -> None:
        with pytest.raises(NotServed) as refused:
            await store.transact([Access("write", "x", b"1"), Access("event", key, event)])
        assert refused.value.code == "bad-request"
        assert await store.get("x") is None

    run(cluster, test)


def test_stream_refuses_other_changes(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        for level in ("linearizable", "quorum"):
            with pytest.raises(NotServed) as refused:
                await store.put("account/7", b"x", level)
            assert refused.value.code == "bad-request"
        await streams.append(store, "account/7", "paid")
        held = await store.get("account/7")
        for change in (
            lambda: store.cas("account/8", None, b"x"),
            lambda: store.cas("account/8", None, b'{"version":1,"time_ms":1,"type":"a","data":{}\n'),
            lambda: store.cas("account/7", held, held),
            lambda: store.transact([Access("write", "account/7", held)]),
            lambda: store.transact([Access("append", "account/7", b"x")]),
            lambda: store.transact([Access("write", chunk_key("account/7", 1), b"x")]),
        ):
            with pytest.raises(NotServed) as refused:
                await change()
            assert refused.value.code == "bad-request"

    run(cluster, test)


def test_follower_continues_at_its_position(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        position: dict[str, int] = {}
        seen: list[tuple[str, int]] = []
        for number in range(3 * LATEST_MAX):
            await streams.append(store, f"account/{number % 2}", "paid", number)
            if number % 50 == 0:
                async for stream, event in streams.follow(store, "account/", position, until_idle=True):
                    seen.append((stream, event.data))
                    if len(seen) % 7 == 0:
                        position[stream] = event.version
                        break
        async for stream, event in streams.follow(store, "account/", position, until_idle=True):
            seen.append((stream, event.data))
        for name in (0, 1):
            expected = list(range(name, 3 * LATEST_MAX, 2))
            assert [data for stream, data in seen if stream == f"account/{name}"] == expected

    run(cluster, test)


def test_follower_sees_later_events(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        seen: list[Any] = []

        async def follow() -> None:
            async for _, event in streams.follow(store, "account/", {}):
                seen.append(event.data)
                if event.data < 3:
                    nursery.start_soon(streams.append, store, f"account/{event.data}", "paid", event.data + 1)
                else:
                    return

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(follow)
                await streams.append(store, "account/x", "paid", 0)
        assert seen == [0, 1, 2, 3]

    run(cluster, test)


# Read models -----------------------------------------------------------------------------------------


async def balance(rows: Rows, stream: str, event: Event) -> None:
    rows.put(stream, await rows.get(stream, 0) + event.data)
    rows.put("sum", await rows.get("sum", 0) + event.data)


async def balances(store: Operations) -> dict[str, int]:
    return {row: value async for row, value in read_rows(store, "balances")}


def test_read_model_counts_each_event_once(cluster: ScriptedDriver) -> None:
    """Two programs keep the model, and one of them stops in the middle."""

    async def test(store: Operations) -> None:
        async def fails(rows: Rows, stream: str, event: Event) -> None:
            await balance(rows, stream, event)
            if event.version == 40:
                raise ConnectionError

        for number in range(150):
            await streams.append(store, f"account/{number % 3}", "paid", number)
        with pytest.raises(ConnectionError):
            await project(store, "account/", "balances", fails, until_idle=True)
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(project_all, store)
        expected = {f"account/{name}": sum(range(name, 150, 3)) for name in range(3)}
        assert await balances(store) == expected | {"sum": sum(range(150))}
        assert await read_row(store, "balances", "sum") == sum(range(150))

    async def project_all(store: Operations) -> None:
        await project(store, "account/", "balances", balance, until_idle=True)

    run(cluster, test)


def test_rebuilt_model_replaces_wrong_one(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        async def wrong(rows: Rows, stream: str, event: Event) -> None:
            rows.put("sum", await rows.get("sum", 0) - event.data)

        seen: list[Any] = []

        async def right(rows: Rows, stream: str, event: Event) -> None:
            seen.append(await read_row(store, "balances", "sum"))
            await balance(rows, stream, event)

        for _ in range(5):
            await streams.append(store, "account/7", "paid", 2)
        await project(store, "account/", "balances", wrong, until_idle=True)
        await rebuild(store, "account/", "balances", right)
        assert seen == [-10] * 5
        assert await balances(store) == {"account/7": 10, "sum": 10}
        await streams.append(store, "account/7", "paid", 1)
        await project(store, "account/", "balances", balance, until_idle=True)
        assert await read_row(store, "balances", "sum") == 11
        assert [key async for key, _ in store.scan("balances/1/")] == []

    run(cluster, test)


async def negated(rows: Rows, stream: str, event: Event) -> None:
    rows.put("sum", await rows.get("sum", 0) - event.data)


def interrupted(store: Operations, before: Callable[[int], Awaitable[None]]) -> Operations:
    """A client that awaits `before` with the number of each of its requests."""
    numbers = itertools.count()

    async def ask(body: Body, timeout_s: float) -> Response:
        number = next(numbers)
        assert number < 500, "it does not end"
        await before(number)
        return await store.request(body, timeout_s)

    return OwnNode(ask)


@pytest.mark.parametrize("moment", range(0, 24, 2))
def test_rebuild_during_rebuild(cluster: ScriptedDriver, moment: int) -> None:
    async def test(store: Operations) -> None:
        async def other(number: int) -> None:
            if number == moment:
                await rebuild(store, "account/", "balances", balance)

        for name in "abc":
            await streams.append(store, f"account/{name}", "paid", 1)
        await rebuild(interrupted(store, other), "account/", "balances", balance)
        assert await balances(store) == {"account/a": 1, "account/b": 1, "account/c": 1, "sum": 3}
        generations = {key.split("/")[1] async for key, _ in store.scan("balances/")}
        assert len([name for name in generations if name.isdigit()]) == 1

    run(cluster, test)


def test_rebuild_ends_under_appends(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        async def append(number: int) -> None:
            await streams.append(store, "account/7", "paid", 1)

        await rebuild(interrupted(store, append), "account/", "balances", balance)
        await project(store, "account/", "balances", balance, until_idle=True)
        assert await read_row(store, "balances", "sum") == len(await events(store))

    run(cluster, test)


@pytest.mark.parametrize(("running", "expected"), [(negated, 1), (balance, 3)])
def test_only_same_function_continues(cluster: ScriptedDriver, running: Any, expected: int) -> None:
    async def test(store: Operations) -> None:
        async def deploy(number: int) -> None:
            if number == 3:
                await rebuild(store, "account/", "balances", balance)
                await streams.append(store, "account/7", "paid", 2)

        await streams.append(store, "account/7", "paid", 1)
        await project(interrupted(store, deploy), "account/", "balances", running, until_idle=True)
        assert await read_row(store, "balances", "sum") == expected

    run(cluster, test)


def test_old_version_does_not_start(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        await rebuild(store, "account/", "balances", balance, version="2")
        await streams.append(store, "account/7", "paid", 1)
        for version, expected in (("1", None), ("2", 1)):
            await project(store, "account/", "balances", balance, until_idle=True, version=version)
            assert await read_row(store, "balances", "sum") == expected

    run(cluster, test)


def test_rows_are_read_across_rebuild(cluster: ScriptedDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_models, "PAGE", 2)

    async def test(store: Operations) -> None:
        for name in "abc":
            await streams.append(store, f"account/{name}", "paid", 1)
        await project(store, "account/", "balances", balance, until_idle=True)
        found = []
        async for row, _ in read_rows(store, "balances"):
            found.append(row)
            await rebuild(store, "account/", "balances", balance)
        assert found == ["account/a", "account/b", "account/c", "sum"]

    run(cluster, test)


# HTTP ------------------------------------------------------------------------------------------------


def test_streams_by_http(cluster: ScriptedDriver) -> None:
    async def test(store: Operations) -> None:
        routes = Routes(store.request, lambda status: b"", lambda key: "linearizable")

        async def ask(method: str, path: str, query: str = "", body: Any = None) -> tuple[int, list[Any]]:
            headers = {"content-type": "application/json"}
            request = HttpRequest(method, path.encode(), query.encode(), headers, json.dumps(body).encode())
            try:
                reply = await routes.reply(request)
            except Refusal as refusal:
                reply = refusal.reply
            return reply.status, [json.loads(line) for line in reply.body.splitlines()]

        event = {"type": "paid", "data": [1], "id": "a"}
        for _ in range(2):
            answer = await ask("POST", "/streams/account/7", "expect_version=0", event)
            assert answer == (200, [{"version": 1}])
        assert (await ask("POST", "/streams/account/7", "expect_version=0", {"type": "paid"}))[0] == 409
        assert (await ask("POST", "/streams/account/7", "", {"type": "paid"}))[0] == 200
        status, (first, end) = await ask("GET", "/streams/account/7", "limit=1")
        assert (status, first | event, end) == (200, first, {"more": True})
        assert (await ask("GET", "/streams/account/7", f"as_of_ms={first['time_ms'] - 1}"))[1] == [
            {"more": False}
        ]
        _, (*found, end) = await ask("POST", "/streams", "prefix=account/", {"account/7": 1})
        assert [(event["stream"], event["version"]) for event in found] == [("account/7", 2)]
        assert end == {"position": {"account/7": 2}}
        assert await ask("POST", "/streams", "prefix=account/&wait_ms=1", end["position"]) == (200, [end])
        for refused in (
            await ask("GET", "/streams/"),
            await ask("POST", "/streams", "prefix=account", {}),
            await ask("POST", "/streams", "prefix=account/", {"account/7": "1"}),
            await ask("POST", "/streams/account/7", "", [1]),
            await ask("POST", "/streams/account/7", "", {"type": "paid", "time_ms": 1}),
        ):
            assert refused[0] == 400

    run(cluster, test)
