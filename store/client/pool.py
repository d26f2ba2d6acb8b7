"""A client of a whole cluster. Sends each request to an owner of the key, keeps connections open, and retries
on another node if the request had no effect for certain, or is a read.

One background task keeps the layout up to date, and another one watches for nodes that are frozen or
cut off from the others. `routing.py` selects the nodes.

Watches have connections of their own, and take turns to read their keys, so that no number of them holds up a
write or the renewal of a lease.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from stormcellar.store.client.connection import Client
from stormcellar.store.client.errors import CLOSED, BadRequest, NotSent, StoreError, refusal
from stormcellar.store.client.known_cluster import KnownCluster
from stormcellar.store.client.loops import in_background
from stormcellar.store.client.operations import TIMEOUT_S, Operations
from stormcellar.store.client.routing import Routing, may_ask_again, only_reads, waits_s
from stormcellar.store.client.watches import watching
from stormcellar.store.core.messages import OTHER_CLUSTER, Body, Failed, Get, Locate, Located, Response, Watch
from stormcellar.store.net.address import Address, parse_address
from stormcellar.store.net.security import PLAIN, Security

CONNECT_S: Final = 1.0
"""The time to connect to a node if other nodes can serve the request. The last one has all the time that is
left: the kernel repeats a lost packet only after a second."""
CONNECTIONS_MAX: Final = 4
"""Connections to one node, and as many for watches."""
BUSY: Final = 128
"""With this many requests in progress on each connection to a node, another connection is opened."""
WATCH_READS_MAX: Final = 32
"""How many watches of a client begin, or read their keys, at the same time."""
LOCATE_EVERY_S: Final = 10.0
LOCATE_S: Final = 2.0
LOCATE_PAUSE_S: Final = 0.2
"""The least time between two requests for the layout."""
WATCH_EVERY_S: Final = 0.25
"""The interval of the search for overdue requests, and the age at which a request is overdue."""
PROBE: Final = Get("stormcellar-probe", "linearizable")
"""Needs the node and a quorum of its peers, but writes nothing."""
PROBE_S: Final = 0.7
WITNESSES: Final = 2
"""The number of other nodes that are probed for comparison."""
PATIENCE: Final = 0.15
"""A request stops waiting for a node that fails its probe once it has used this share of its timeout."""
SEED_PROBE_S: Final = 1.0
LATE: Final = 0.5
"""A node that uses more than this share of a request's time, only to find no quorum, is tried last."""


class _Connections:
    """Connections to the node at `where`. `connect` opens another one within a timeout."""

    def __init__(self, where: str, connect: Callable[[float], Awaitable[Client]]) -> None:
        self._where = where
        self._connect = connect
        self._open: list[Client] = []
        self._opening = 0
        self._news = trio.Event()
        self._closed = False

    async def request(
        self, body: Body, timeout_s: float, connect_s: float, has_alternative: bool
    ) -> Response:
        for client in self._open:  # the first one: requests and answers that travel together cost less
            if client.waiting < BUSY and not client.over:
                return await client.exchange(body, timeout_s, has_alternative)
        deadline = trio.current_time() + timeout_s
        client = await self._client(min(timeout_s, connect_s))
        return await client.request(body, max(deadline - trio.current_time(), 0.001), has_alternative)

    def is_stalled(self) -> bool:
        return any(client.overdue_s() >= WATCH_EVERY_S for client in self._open)

    def abandon(self) -> None:
        for client in self._open:
            client.abandon(PATIENCE)

    async def close(self) -> None:
        self._closed = True
        for client in self._open:
            await client.close()

    async def rest(self) -> None:
        """Closes connections without requests in progress."""
        for client in self._open:
            if not client.waiting:
                await client.close()

    async def _client(self, timeout_s: float) -> Client:
        """A connection when all are busy: a new one, or one that is being opened."""
        deadline = trio.current_time() + timeout_s
        while True:
            self._open = [client for client in self._open if not client.over]
            best = min(self._open, key=lambda client: client.waiting, default=None)
            if best is not None and (best.waiting < BUSY or len(self._open) >= CONNECTIONS_MAX):
                return best
            if len(self._open) + self._opening < CONNECTIONS_MAX:
                try:
                    return await self._opened(max(deadline - trio.current_time(), 0.001))
                except NotSent:
                    if best is None:
                        raise
                    return best
            with trio.move_on_at(deadline) as waiting:
                await self._news.wait()
            if waiting.cancelled_caught:
                if best is not None:
                    return best
                raise NotSent(f"{self._where} cannot be reached within {timeout_s:g} s")

    async def _opened(self, timeout_s: float) -> Client:
        self._opening += 1
        try:
            opened = await self._connect(timeout_s)
        finally:
            self._opening -= 1
            self._news.set()
            self._news = trio.Event()
        self._open.append(opened)
        if self._closed:
            await opened.close()
        return opened


class _Node(Operations):
    """One node of the cluster."""

    def __init__(
        self, address: Address, cluster: str, security: Security, known_cluster: KnownCluster
    ) -> None:
        self._where = f"node at {address}"
        self.known_cluster = known_cluster

        async def connect(timeout_s: float) -> Client:
            client = await Client.open(*address, cluster, timeout_s, security)
            client.known_cluster = known_cluster
            return client

        self._ordinary = _Connections(self._where, connect)
        self._of_watches = _Connections(self._where, connect)

    async def request(
        self,
        body: Body,
        timeout_s: float = TIMEOUT_S,
        connect_s: float = math.inf,
        has_alternative: bool = False,
    ) -> Response:
        connections = self._of_watches if watching.get() else self._ordinary
        return await connections.request(body, timeout_s, connect_s, has_alternative)

    def is_stalled(self) -> bool:
        return self._ordinary.is_stalled() or self._of_watches.is_stalled()

    def abandon(self) -> None:
        self._ordinary.abandon()
        self._of_watches.abandon()

    async def close(self) -> None:
        await self._ordinary.close()
        await self._of_watches.close()

    async def rest(self) -> None:
        await self._ordinary.rest()
        await self._of_watches.rest()


class Cluster(Operations):
    """Opened by `open_cluster`. Any number of tasks may call its methods at the same time."""

    def __init__(
        self,
        seeds: Iterable[Address],
        cluster: str,
        security: Security = PLAIN,
        known_cluster: KnownCluster | None = None,
    ) -> None:
        self.known_cluster = known_cluster or KnownCluster()
        self.routing = Routing(seeds)
        self._cluster = cluster
        self._security = security
        self._pool: dict[Address, _Node] = {}
        self._probed: set[Address] = set()
        self._nudge = trio.Event()
        self._watch_reads = trio.Semaphore(WATCH_READS_MAX)

    def at(self, address: Address) -> _Node:
        """Operations on one node only, without retries."""
        node = self._pool.get(address)
        if node is None:
            node = self._pool[address] = _Node(address, self._cluster, self._security, self.known_cluster)
        return node

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        """Tries one node after the other, each once, while that is safe and there is time. `NotSent` only if
        no node has refused the request, and `other-cluster` only if no node of its own cluster has."""
        if watching.get() and not (type(body) is Watch and body.cursor):
            async with self._watch_reads:
                return await self._try_nodes(body, timeout_s)
        return await self._try_nodes(body, timeout_s)

    async def _try_nodes(self, body: Body, timeout_s: float) -> Response:
        if self.is_closed:
            raise NotSent(CLOSED)
        refused: Failed | None = None
        now = trio.current_time()
        deadline = now + timeout_s
        candidates = self.routing.candidates(self.routing.key(body), now)
        while True:
            address = candidates.pop(0)
            left_s = max(deadline - now, 0.001)
            if candidates and only_reads(body):
                left_s = min(left_s, (left_s + waits_s(body)) / 2)  # leave time for the others
            try:
                connect_s = CONNECT_S if candidates else math.inf
                response = await self.at(address).request(body, left_s, connect_s, bool(candidates))
            except StoreError as error:
                if not isinstance(error, BadRequest):
                    self.routing.failed(address, trio.current_time())
                if not self._again(body, error, candidates, deadline):
                    if refused is not None and isinstance(error, NotSent):
                        return refused
                    raise
            else:
                no_quorum = type(response) is Failed and response.code in ("unavailable", "timeout")
                if no_quorum and trio.current_time() - now > LATE * left_s:
                    self.routing.failed(address, trio.current_time())
                else:
                    self.routing.served(address)
                self.routing.answered(body, response)
                if type(response) is not Failed:
                    return response
                if refused is None or response.code != OTHER_CLUSTER:
                    refused = response
                if not self._again(body, refusal(response), candidates, deadline):
                    return refused
            now = trio.current_time()

    async def locate_now(self, timeout_s: float) -> None:
        """Fetches the layout."""
        found = await self.request(Locate(), timeout_s)
        if isinstance(found, Located):
            self.routing.located(found)
            await self._close_departed()

    async def keep_located(self) -> None:
        """Fetches the layout periodically, and soon after a node failed to serve. Never returns."""
        while True:
            with trio.move_on_after(0 if self.routing.placement is None else LOCATE_EVERY_S):
                await self._nudge.wait()
            self._nudge = trio.Event()
            with suppress(StoreError):
                await self.locate_now(LOCATE_S)
            await trio.sleep(LOCATE_PAUSE_S)

    async def keep_watching(self) -> None:
        """Probes the nodes whose responses are overdue, and those that failed their last probe, so that no
        request has to find out whether they are back. Never returns."""
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(WATCH_EVERY_S)
                self.routing.frozen &= {*self.routing.nodes.values(), *self.routing.seeds}
                for address, node in self._pool.items():
                    if address not in self._probed and (node.is_stalled() or address in self.routing.frozen):
                        self._probed.add(address)
                        nursery.start_soon(self._examine, address)

    async def _examine(self, suspect: Address) -> None:
        """Compares `suspect` with other nodes. Requests stop waiting for it only if one of those serves,
        because otherwise their callers have nowhere better to go, or this client itself is slow."""
        others = [address for address in self.routing.candidates(None, math.inf) if address != suspect]
        responses: dict[Address, Response] = {}

        async def probe(address: Address) -> None:
            with suppress(StoreError):
                responses[address] = await self.at(address).request(PROBE, PROBE_S, has_alternative=True)

        async with trio.open_nursery() as nursery:
            for address in (suspect, *others[:WITNESSES]):
                nursery.start_soon(probe, address)
        self._probed.discard(suspect)
        await self._close_departed()
        serving = [address for address, response in responses.items() if type(response) is not Failed]
        if suspect in serving or (suspect in responses and not serving):
            self.routing.frozen.discard(suspect)
            return
        self.routing.frozen.add(suspect)
        if serving:
            self.at(suspect).abandon()

    async def skip_frozen_seeds(self, timeout_s: float) -> None:
        """Before the layout is fetched: probes the seeds until one responds, because a write
        that has been sent to a frozen node cannot be sent to another one."""
        for address in self.routing.seeds[:-1]:
            with suppress(StoreError):
                await self.at(address).request(Locate(), min(SEED_PROBE_S, timeout_s))
                return
            self.routing.frozen.add(address)

    async def close(self) -> None:
        """Watches end, and other requests in progress raise `Lost`."""
        self.is_closed = True
        for node in self._pool.values():
            await node.close()

    def _again(self, body: Body, error: StoreError, others: list[Address], deadline: float) -> bool:
        """Whether to try the next node."""
        again = may_ask_again(body, error)
        if again:
            self._nudge.set()
        return again and bool(others) and not self.is_closed and trio.current_time() < deadline

    async def _close_departed(self) -> None:
        """Closes idle connections to nodes that have left the cluster."""
        known = {*self.routing.nodes.values(), *self.routing.seeds}
        for address, node in self._pool.copy().items():
            if address not in known:
                await node.rest()


def seed_addresses(seeds: Iterable[Address | str]) -> list[Address]:
    """Raises `ValueError` for a malformed address, or if there is none."""
    if isinstance(seeds, str):
        seeds = seeds.split(",")
    addresses = [parse_address(seed) if isinstance(seed, str) else seed for seed in seeds]
    if not addresses:
        raise ValueError("a cluster needs at least one address to begin with")
    return addresses


@asynccontextmanager
async def open_cluster(
    seeds: Iterable[Address | str],
    cluster: str,
    timeout_s: float = TIMEOUT_S,
    security: Security = PLAIN,
) -> AsyncIterator[Cluster]:
    """The part of `stormcellar.store.client.open_cluster` for trio."""
    opened = Cluster(seed_addresses(seeds), cluster, security)
    try:
        await opened.locate_now(timeout_s)
        async with in_background(opened.keep_located, opened.keep_watching):
            yield opened
    finally:
        await opened.close()
