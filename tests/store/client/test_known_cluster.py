"""What clients have kept from before a restore fails clearly, and a restart changes nothing for them."""

import json
import socket
import time
from contextlib import asynccontextmanager, closing

import pytest
import trio

from stormcellar.store.client import LeaseLost, NotServed, OtherCluster, open_cluster, streams
from stormcellar.store.client.known_cluster import KnownCluster, claim
from stormcellar.store.client.pool import Cluster
from stormcellar.store.core.data import siblings
from stormcellar.store.core.identity.restoring import restored
from stormcellar.store.core.messages import Failed, HelloClient, Request, Siblings, Watch
from stormcellar.store.net.wire import decode_response, frame
from stormcellar.store.runtime import Runtime
from tests.support import http_client
from tests.support.resp import RespClient
from tests.support.runtimes import Nodes

NEW_ID = 0xABC
JSON = {"Content-Type": "application/json"}


class OneNode:
    """A node that can be backed up, and then restored or restarted on the same addresses."""

    def __init__(self, nursery):
        self.nodes = Nodes(1, http=True, redis=True)
        self.disk, self.seeds = self.nodes.disks["n1"], list(self.nodes.addresses.values())
        self._nursery = nursery
        self._backup = {}
        self._start(self.nodes.runtimes["n1"])

    def _start(self, runtime):
        self._runtime, self._scope, self._ended = runtime, trio.CancelScope(), trio.Event()

        async def run():
            with self._scope:
                await runtime.run()
            self._ended.set()

        self._nursery.start_soon(run)

    async def stop(self):
        self._scope.cancel()
        await self._ended.wait()
        for server in (self._runtime._server, self._runtime._http, self._runtime._redis):
            server._listener.close()

    def back_up(self):
        self._backup = dict(self.disk.records)

    async def come_back(self, is_restored=True):
        await self.stop()
        if is_restored:
            self.disk.records = dict(self._backup)
            self.disk.commit(restored(self.disk, NEW_ID, time.time_ns() // 1_000))
        self.disk.next_boot = lambda: 2
        addresses = (self.seeds[0], self.nodes.http["n1"], self.nodes.redis["n1"])
        own, web, redis = [socket.create_server(tuple(address)) for address in addresses]
        for listener in (own, redis):
            listener.setblocking(False)
        self._start(Runtime(self.nodes.config("n1"), self.disk, own, http=web, redis=redis))

    def client(self):
        return open_cluster(self.seeds, "demo", 30)

    async def http(self, method, target, body=b"", headers=JSON):
        return await http_client.ask(self.nodes.http["n1"].port, method, target, body, headers)


@asynccontextmanager
async def one_node(**buckets):
    async with trio.open_nursery() as nursery:
        node = OneNode(nursery)
        async with node.client() as store:
            for name, kind in buckets.items():
                await store.admin("bucket", 30, bucket=name, n="1", conflict=kind)
        yield node
        await node.stop()


def last_line(reply):
    return json.loads(reply.body.splitlines()[-1])


async def test_context_from_before_restore():
    async with one_node(carts="siblings") as node:
        async with node.client() as store:
            await store.put("carts/a", b"milk", "quorum")
            node.back_up()
            await store.put("carts/a", b"tea", "quorum")
            context = (await store.siblings("carts/a")).context
        await node.come_back()
        async with node.client() as store:
            await store.put("carts/a", b"bread", "quorum")
            with pytest.raises(OtherCluster):
                await store.put("carts/a", b"jam", "quorum", context=context)
            with pytest.raises(OtherCluster):
                await store.delete("carts/a", "quorum", context=context)

            # An earlier release has not named the cluster. Its context only replaces what it has seen.
            events = [(actor, seen, ()) for actor, seen in siblings.read_context(context).items() if seen]
            unnamed = siblings.context_of(Siblings((0, 0, "n1"), tuple(events)))
            await store.put("carts/a", b"jam", "quorum", context=unnamed)
            assert (await store.siblings("carts/a")).values == (b"bread", b"jam")


async def test_open_client_after_restore():
    async with one_node() as node, node.client() as store:
        await store.put("config", b"a")
        node.back_up()
        await store.put("config", b"b")
        known, lock = {}, store.lock("job", 600)
        watch = store.watch("config", known=known)
        await anext(watch), await lock.acquire()
        await node.come_back()
        with pytest.raises(OtherCluster):
            await anext(watch)
        with pytest.raises(LeaseLost):
            await lock.renew()
        assert not lock.is_held
        with pytest.raises(OtherCluster):
            await store.put("config", b"c")
        assert (await store.status())["cluster_id"] == f"{NEW_ID:016x}"
        async with node.client() as later:
            assert await later.get("config") == b"a"
            for stored in (known, {"config": known["config"]}):
                with pytest.raises(OtherCluster):
                    await anext(later.watch("config", known=json.loads(json.dumps(stored))))


@pytest.mark.parametrize("is_restored", [True, False])
async def test_stored_position_of_follower(is_restored):
    async def follow(position):
        async with node.client() as store:
            return [event.type async for _, event in streams.follow(store, "s/", position, until_idle=True)]

    async with one_node(s="stream") as node:
        node.back_up()
        await node.http("POST", "/streams/s/1", b'{"type": "old"}')
        position, over_http = {}, last_line(await node.http("POST", "/streams?prefix=s/", b"{}"))["position"]
        assert (await follow(position), position) == (["old"], over_http)
        await node.come_back(is_restored)
        for kind in (b"a", b"b"):
            await node.http("POST", "/streams/s/1", b'{"type": "%s"}' % kind)
        reply = await node.http("POST", "/streams?prefix=s/", json.dumps(position).encode())
        if is_restored:
            assert (reply.status, last_line(reply)["code"]) == (410, "other-cluster")
            with pytest.raises(OtherCluster):
                await follow(position)
        else:
            assert (await follow(position), position) == (["a", "b"], last_line(reply)["position"])


@pytest.mark.parametrize("is_restored", [True, False])
async def test_what_http_clients_keep(is_restored):
    async with one_node() as node:
        await node.http("PUT", "/kv/config", b"a")
        token = last_line(await node.http("POST", "/locks/job?ttl_ms=600000", b"{}"))["token"]
        node.back_up()
        written = await node.http("PUT", "/kv/config?revision", b"b")
        cursor = last_line(await node.http("GET", "/watch?prefix=config"))["cursor"]
        await node.come_back(is_restored)
        replies = [
            await node.http("GET", f"/watch?prefix=config&cursor={cursor}"),
            await node.http("GET", f"/kv/config?revision={written.headers['x-revision']}&wait_ms=1"),
            await node.http("GET", "/kv/config", headers={"X-Cluster-Id": written.headers["x-cluster-id"]}),
            await node.http("PUT", f"/locks/job?token={token}"),
            await node.http("DELETE", f"/locks/job?token={token}"),
        ]
        assert [reply.status for reply in replies] == ([410] * 5 if is_restored else [200] * 3 + [204] * 2)
        assert (await node.http("GET", "/kv/config", headers={"X-Cluster-Id": "7"})).status == 400
        with closing(RespClient(node.nodes.redis["n1"].port)) as redis:
            info = await trio.to_thread.run_sync(redis, "INFO", "server")
        assert f"cluster_id:{replies[0].headers['x-cluster-id']}".encode() in info


async def test_watch_of_earlier_client_ends():
    async with one_node() as node:
        node.back_up()
        async with node.client() as store:
            cursor = (await store.request(Watch("k", True, "", b"", 0))).cursor
        await node.come_back()
        async with await node.nodes.raw("n1") as stream:
            request = Request(1, 5_000, Watch("k", True, "", cursor, 0))
            await stream.send_all(frame(HelloClient("demo")) + frame(request))
            response = decode_response((await stream.receive_some())[4:])
        assert (type(response), response.code) == (Failed, "bad-request")


async def test_stranger_among_the_addresses():
    async with one_node() as own, one_node() as stranger:
        store = Cluster([*own.seeds, *stranger.seeds], "demo")
        await store.at(own.seeds[0]).locate()
        for number in range(4):
            await store.put(f"k{number}", b"v")
        async with stranger.client() as other:
            assert not (await other.scan_page()).items
        await store.close()


def test_position_waits_for_the_id():
    position = {"s/1": 3}
    claim(position, KnownCluster(7))
    claim(position, KnownCluster())  # a node of an earlier release
    with pytest.raises(NotServed, match="unavailable"):
        claim(position, KnownCluster(0))
    assert position == {"s/1": 3, "cluster-0000000000000007": 0}
