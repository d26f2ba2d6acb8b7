"""The client of NATS JetStream. Each key is a subject of a replicated stream, the log."""

import asyncio
import json
import socket
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from random import Random
from typing import Any, TypeVar
from urllib.error import HTTPError, URLError

import nats
import nats.js.errors

from stormcellar.systems import Behaviour, Client, LargeValues, Namespace, Node, Refused
from stormcellar.systems.clients.direct import urlopen
from stormcellar.systems.clients.nats_copies import COPY, ORIGIN, as_dump
from stormcellar.systems.clients.nats_logs import Log, Subscription, log_for, subscription_of
from stormcellar.systems.clients.nats_replicas import (
    GIVEN_UP,
    Pages,
    Replicas,
    have_applied_all,
    why_given_up,
)
from stormcellar.systems.clients.nats_streams import Stream, peers_of
from stormcellar.systems.commands import nats as nats_commands

BARRIER = "log.barrier"
COPIES_MAX = 5
WRONG_LAST_SEQUENCE = 10071
BATCH_MAX = 1_000_000
PLACING_S = 3.0
"""The time for which `copies` tries to get a consumer onto each replica."""
CONSUMING_S = 2.0
"""The time for which a read waits for a durable consumer. It is longer than the wait for a redelivery."""
PULL = {"batch": 20, "expires": 50_000_000}
ON_LOGS = ("set", "set-full", "stream")

T = TypeVar("T")


class _Scripts:
    """Chooses a client's generator of scripts. A description with exemptions of its own may not know of
    streams in memory, or of copies, so its client only gets the templates of a plain stream. The class has
    those, too, so that a subclass can call them."""

    def __get__(self, client: Client | None, owner: type) -> Callable[[Random], list[str]]:
        if client is not None and client.database.may_differ.keys() >= {"memory_stream", "copy/state"}:
            return nats_commands.any_script
        return nats_commands.script


class NatsClient(Client):
    large_values = LargeValues()
    repeated_publishes = Behaviour(workloads=["set", "set-full"])
    """Each message is published twice with the same id, also after a timeout."""
    direct_gets = Behaviour()
    """Half of the reads ask any replica for one message at a time."""
    pull_consumers = Behaviour()
    """The client reads with a pull consumer."""
    fresh_streams = Behaviour(workloads=ON_LOGS)
    """The run has a new stream, for which the seed chooses the compression, the first sequence, and limits
    that are never reached."""
    durable_consumers = Behaviour(workloads=["set", "set-full"])
    """All clients also pull each key from one replicated consumer, and acknowledge its messages. A message
    may come twice, but one that the consumer skips counts as lost."""

    script = _Scripts()

    _pages: dict[str, Pages] | None = None
    """Those by which `is_caught_up` has judged, for the dump that follows it."""
    _found_log = Log()

    def __init_subclass__(cls) -> None:
        """A subclass may have requests of its own, which only know the stream `log`."""
        super().__init_subclass__()
        if "fresh_streams" not in vars(cls):
            cls.fresh_streams = False  # type: ignore[assignment]

    async def open(self) -> None:
        """Creates the log if there is none, as applications do when they start. It asks first, because the
        request to create an existing stream would repair a node that has forgotten it."""
        self.nats = await connect(self.node, "test", self.database.secret)
        self.log = self.nats.jetstream(timeout=1)
        try:
            await self._find_log(Log())
        except Exception:
            await self.nats.close()
            raise

    async def _find_log(self, log: Log) -> None:
        try:
            await self.log.stream_info(log.name)
        except nats.js.errors.NotFoundError:
            await self.log.add_stream(**log.config(self._copies_count, self.database.compression))

    async def _log_of_run(self) -> Log:
        log = log_for(self.run_seed) if self.fresh_streams else Log()
        if log not in (Log(), self._found_log):
            try:
                await self._find_log(log)
            except nats.errors.Error as error:
                raise Refused(f"the stream {log.name} cannot be found or created: {error}") from None
            self._found_log = log
        return log

    async def close(self) -> None:
        await self.nats.close()

    async def add(self, key: str, element: object) -> None:
        """Without an id, JetStream only promises to store the message at least once."""
        message, headers = self._message(element), {"Nats-Msg-Id": f"{key} {element}"}
        subject = (await self._log_of_run()).subject(key)
        try:
            await self.log.publish(subject, message, headers=headers)
        except nats.js.errors.NoStreamResponseError as error:
            raise Refused(str(error)) from None
        except nats.errors.TimeoutError:
            if not self.repeated_publishes:
                raise
        if self.repeated_publishes:
            await self.log.publish(subject, message, headers=headers)

    async def publish_after(self, key: str, event: object, after: int) -> int:
        headers = {"Nats-Msg-Id": f"{key} {event}", "Nats-Expected-Last-Subject-Sequence": str(after)}
        subject = (await self._log_of_run()).subject(key)
        try:
            done = await self.log.publish(subject, self._message(event), headers=headers)
        except nats.js.errors.APIError as error:
            if error.err_code != WRONG_LAST_SEQUENCE:
                raise
            return False
        return int(done.seq)

    async def read(self, key: str) -> list[str]:
        """An empty set is no error here, so the harness must not take "not found" for one."""
        with suppress(nats.js.errors.NotFoundError):
            return [event for _, event in await self.events(key, 0)]
        raise Refused("the replica that has responded lacks a message, a consumer or the log")

    async def events(self, key: str, after: int) -> list[tuple[int, str]]:
        """A consumer may read from a replica that lags, so the leader says how many messages to wait for. The
        write before shows whether it is still the leader."""
        log = await self._log_of_run()
        subject = log.subject(key)
        barrier = await self.log.publish(log.barrier, b"")
        state = (await self.log.stream_info(log.name, subjects_filter=subject)).state
        if state.last_seq < barrier.seq:
            raise Refused("a former leader has answered")
        count = (state.subjects or {}).get(subject, 0)
        if self.direct_gets and barrier.seq % 2:
            found = await self._got_directly(subject, count)
        elif self.pull_consumers:
            found = await self._pulled(subject, count)
        else:
            found = await self._pushed(subject, count)
        if self.durable_consumers and found:
            received = await self._consumed(subject, last=found[-1][0])
            found = [(offset, data) for offset, data in found if offset in received]
        return [(offset, self._text(data)) for offset, data in found if offset > after]

    async def _consumed(self, subject: str, last: int) -> set[int]:
        """Pulls and acknowledges messages until the subject's durable consumer has got past the `last` one.
        Returns the offsets that any client has received from it, so a read lacks what it has skipped."""
        workers, deadline_s = subscription_of(self.database, subject), time.monotonic() + CONSUMING_S
        while await self._acknowledged_until(subject, workers) < last:
            if time.monotonic() > deadline_s:
                raise Refused(f"the durable consumer has not got to message {last}")
            for message in [each async for each in self._fetch(subject, workers.name, PULL)]:
                workers.received.add(message.metadata.sequence.stream)
                await message.ack()
        return workers.received

    async def _acknowledged_until(self, subject: str, workers: Subscription) -> int:
        """Creates the consumer if there is none."""
        stream = _stream_of(subject)
        try:
            return int((await self.log.consumer_info(stream, workers.name)).ack_floor.stream_seq)
        except nats.js.errors.NotFoundError:
            await self.log.add_consumer(stream, **workers.config(subject))
            return 0

    async def _pushed(self, subject: str, count: int) -> list[tuple[int, bytes]]:
        messages = await self.log.subscribe(subject, stream=_stream_of(subject), ordered_consumer=True)
        try:
            found = [await messages.next_msg() for _ in range(count)]
        finally:
            await messages.unsubscribe()
        return [(message.metadata.sequence.stream, message.data) for message in found]

    async def _pulled(self, subject: str, count: int) -> list[tuple[int, bytes]]:
        consumer = await self._new_consumer(subject)
        request = {"batch": count, "expires": 1_000_000_000}
        found = [message async for message in self._fetch(subject, consumer.name, request)] if count else []
        if len(found) < count:
            raise Refused("the replica is behind")
        return [(message.metadata.sequence.stream, message.data) for message in found]

    async def _got_directly(self, subject: str, count: int) -> list[tuple[int, bytes]]:
        """Any replica may respond to each of these requests, and one that lags does not find the message."""
        found: list[tuple[int, bytes]] = []
        for _ in range(count):
            start = found[-1][0] + 1 if found else 1
            message = await self.log.get_msg(_stream_of(subject), start, subject, direct=True, next=True)
            found.append((int(message.seq or 0), message.data or b""))
        return found

    async def copies(self, key: str) -> dict[str, Any]:
        """A consumer reads the replica on which the cluster places it, and that is a random one. So this
        makes consumers until each replica has had one. A node that refuses to run has no copy."""
        log = await self._log_of_run()
        subject, cluster = log.subject(key), (await self.log.stream_info(log.name)).cluster
        if cluster is None or not cluster.replicas:
            return {self.node.name: await self.read(key)}
        has_log = {node.name: _has_log(node, log.name) for node in self.nodes}
        peers = {cluster.leader, *[replica.name for replica in cluster.replicas if not replica.offline]}
        stopped = [name for name, has in has_log.items() if has is None]
        if len(peers) + len(stopped) <= len(cluster.replicas):
            raise Refused("a replica has not joined yet")
        peers.difference_update(stopped)
        found: dict[str, list[str]] = {str(name): [] for name in peers if has_log.get(str(name)) is False}
        deadline_s = time.monotonic() + PLACING_S
        while missing := peers - found.keys():
            if time.monotonic() > deadline_s:
                raise Refused(f"no consumer could read the replica of {', '.join(sorted(map(str, missing)))}")
            with suppress(nats.errors.TimeoutError, nats.js.errors.APIError):
                consumer = await self._new_consumer(subject)
                if (name := consumer.cluster.leader) in missing:
                    messages = self._fetch(subject, consumer.name, {"batch": BATCH_MAX, "no_wait": True})
                    found[name] = [self._text(message.data) async for message in messages]
        return dict(sorted(found.items()))

    async def execute(self, space: Namespace, command: str) -> None:
        try:
            await self._while_connected(Stream(self.nats, space).execute(command, self._copies_count))
        finally:
            replicas_of(self.database).note_change()

    async def dump(self, space: Namespace) -> dict[str, Any]:
        """Only the leader serves the messages. The rest is the node's own, if its monitoring shows it."""
        return await self._while_connected(self._dump_streams(space))

    async def _dump_streams(self, space: Namespace) -> dict[str, Any]:
        pages, self._pages = self._pages, None
        found = await self._dump_stream(space, pages)
        copy = await self._dump_stream(space + COPY, pages)
        if origin := await self._dump_stream(space + ORIGIN, pages):
            found |= as_dump(origin["stream"], copy.get("stream"))
        return found

    async def _dump_stream(self, space: str, pages: dict[str, Pages] | None) -> dict[str, Any]:
        stream = Stream(self.nats, space)
        if pages and (reason := why_given_up(list(pages.values()), space)):
            raise AssertionError(reason)
        if pages and len(self.nodes) == self._copies_count:
            return await stream.dump(pages[self.node.name].streams.get(space))
        details = await stream.details(with_consumers=not space.endswith(ORIGIN))
        if pages and details and self.node.name in peers_of(details):
            return await stream.dump(pages[self.node.name].streams.get(space))
        return await stream.dump(details)

    async def is_caught_up(self, space: Namespace) -> bool:
        replicas, self._pages = replicas_of(self.database), None
        await asyncio.sleep(replicas.settled_at_s - time.monotonic())
        if len(self.nodes) == 1:
            return True
        try:
            self._pages = replicas.pages(self.nodes)
        except (ValueError, URLError) as error:
            if not (_is_unmonitored(error) and all(map(_accepts_clients, self.nodes))):
                raise
            return True  # all dumps will come from the leaders
        pages = list(self._pages.values())
        return all(
            why_given_up(pages, name) or have_applied_all(pages, name, self._copies_count)
            for name in (space, space + ORIGIN, space + COPY)
        )

    @property
    def _copies_count(self) -> int:
        return min(len(self.nodes), getattr(self.database, "replicas_max", COPIES_MAX))

    async def _while_connected(self, requests: Coroutine[Any, Any, T]) -> T:
        """The library lets a request wait for its timeout even if the connection has been closed."""
        task = asyncio.create_task(requests)
        while not (task.done() or self.nats.is_closed):
            await asyncio.wait([task], timeout=0.05)
        if task.cancel():
            await asyncio.gather(task, return_exceptions=True)
            raise nats.errors.ConnectionClosedError
        return task.result()

    async def _new_consumer(self, subject: str) -> Any:
        """The cluster removes it once it is idle."""
        return await self.log.add_consumer(
            _stream_of(subject), filter_subject=subject, ack_policy="none", num_replicas=1, mem_storage=True
        )

    async def _fetch(self, subject: str, consumer: str, request: dict[str, Any]) -> AsyncIterator[Any]:
        """Yields messages until the batch is full, or until the server reports that it has no more."""
        inbox = self.nats.new_inbox()
        replies = await self.nats.subscribe(inbox)
        try:
            await self.nats.publish(
                f"$JS.API.CONSUMER.MSG.NEXT.{_stream_of(subject)}.{consumer}",
                json.dumps(request).encode(),
                reply=inbox,
            )
            for _ in range(request["batch"]):
                message = await replies.next_msg()
                if (status := (message.headers or {}).get("Status")) in ("404", "408"):
                    return
                if status:
                    raise Refused(f"the consumer has responded with the status {status}")
                yield message
        finally:
            await replies.unsubscribe()

    def _message(self, value: object) -> bytes:
        return self.padded(str(value)).encode()

    def _text(self, message: bytes) -> str:
        return self.unpadded(message.decode(errors="replace"))


def replicas_of(database: object) -> Replicas:
    """All clients of a cluster share them, also if the description is not a subclass of ours."""
    replicas: Replicas = vars(database).setdefault("_nats_replicas", Replicas(monitored))
    return replicas


def _is_unmonitored(error: ValueError | URLError) -> bool:
    """Whether a container has no port for monitoring, or the server is older than the page."""
    if isinstance(error, HTTPError):
        return error.code == 404
    return isinstance(error, ValueError) or isinstance(error.reason, ConnectionRefusedError)


def _stream_of(subject: str) -> str:
    return subject.partition(".")[0]


def _has_log(node: Node, name: str = "log") -> bool | None:
    """None if the node does not run, or reports that it has given up its replica. A container whose
    monitoring cannot be reached is taken to have the log."""
    try:
        found = monitored(node, "jsz?accounts=true&streams=true")
    except ValueError:
        return True
    except URLError as error:
        if isinstance(error.reason, ConnectionRefusedError):
            return True if _accepts_clients(node) else None
        raise
    if found.get("disabled") or _has_given_up(node):
        return None
    accounts = found.get("account_details") or ()
    return any(
        stream["name"] == name for account in accounts for stream in account.get("stream_detail") or ()
    )


def _has_given_up(node: Node) -> bool:
    """A replica that only lags is unhealthy, too, but for other reasons."""
    try:
        monitored(node, "healthz")
    except HTTPError as response:
        with response:
            reason = json.load(response).get("error", "")
        return any(text in reason for text in GIVEN_UP)
    return False


def _accepts_clients(node: Node) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((node.host, node.port)) == 0


async def connect(node: Node, user: str, password: str) -> Any:
    url = f"nats://{node.address}"
    return await nats.connect(
        url, user=user, password=password, connect_timeout=1, allow_reconnect=False, error_cb=ignore
    )


async def ignore(error: Exception) -> None:
    """The operation in which it happened raises it, too."""


def monitored(node: Node, path: str) -> Any:
    with urlopen(f"http://{node.at(8222)}/{path}", timeout=2) as answer:
        return json.load(answer)
