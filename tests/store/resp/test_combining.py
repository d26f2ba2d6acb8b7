"""Commands that share a commit: those of many clients on one key, and those of a pipeline."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from stormcellar.store.core.messages import Done, Failed, Found, Get, Put, Transacted
from stormcellar.store.resp.commands import job_of, respond, respond_to_first
from stormcellar.store.resp.connection import Connection, Port
from stormcellar.store.resp.forwarded_jobs import ForwardedJobs
from stormcellar.store.resp.memory import Memory
from stormcellar.store.resp.scripts.known import digest_of
from stormcellar.store.resp.wire import encode
from tests.support.resp import Error, packed, redis_nodes

INCREMENT = "return redis.call('INCR', KEYS[1])"


class MemoryNode:
    """Keeps its keys in memory. `failures` are the codes with which the next commits fail."""

    def __init__(self):
        self.values, self.revisions, self.commits, self.failures = {}, {}, [], []

    async def ask(self, body, timeout_s):
        await trio.sleep(0.01)
        if isinstance(body, Get):
            return Found(1, self.values.get(body.key), revision=self.revisions.get(body.key, 0))
        self.commits.append(body)
        if self.failures and (code := self.failures.pop(0)):
            return Failed(1, code, "a reason")
        if isinstance(body, Put):
            self._write(body.key, body.value)
            return Done(1)
        for access in body.accesses:
            if access.verb == "write":
                self._write(access.key, access.value)
            else:
                assert int(access.value) == self.revisions.get(access.key, 0)
        return Transacted(1, ())

    def _write(self, key, value):
        self.values[key], self.revisions[key] = value, len(self.commits)


@pytest.fixture
def port():
    return Port(MemoryNode(), Memory(1 << 20), None, 3, False)


def shown(reply):
    return str(reply).split()[0] if isinstance(reply, Exception) else reply


async def concurrently(port, *clients):
    """The last response of each client. They send their last commands at once, and in this order."""
    responses = {}

    async def finish(number, connection, command):
        await trio.sleep(number / 1e6)
        responses[number] = shown(await respond(connection, command.encode().split()))

    connections = [Connection(port) for _ in clients]
    for connection, client in zip(connections, clients, strict=True):
        for command in client.split(", ")[:-1]:
            await respond(connection, command.encode().split())
    async with trio.open_nursery() as nursery:
        for number, client in enumerate(clients):
            nursery.start_soon(finish, number, connections[number], client.split(", ")[-1])
    return [responses[number] for number in range(len(clients))]


async def pipelined(connection, commands):
    jobs, replies = [job_of(connection, command.encode().split()) for command in commands], []
    while len(replies) < len(jobs):
        replies += await respond_to_first(connection, jobs[len(replies) :])
    return list(map(shown, replies))


async def test_clients_of_one_key_share_a_commit(port, autojump_clock):
    clients = "INCR k", "INCR k", "MULTI, INCR k, GET k, EXEC", "SET k x NX", "INCRBY k x", "INCR k"
    assert await concurrently(port, *clients) == [1, 2, [3, b"3"], None, "ERR", 4]
    assert len(port.node.commits) == 2


async def test_watch_sees_changes_of_the_same_commit(port, autojump_clock):
    transaction = "WATCH k, MULTI, INCR k, EXEC"
    _, first, second = await concurrently(port, "SET k x XX", transaction, transaction)
    assert (first, second.name, port.node.values) == ([1], "ARRAY", {"k": b"1"})


async def test_refused_job_fails_alone(port, autojump_clock):
    clients = "INCR k", "INCR k", "MULTI, INCR k, SET k v IFDEQ x, EXEC", "INCR k"
    assert await concurrently(port, *clients) == [1, 2, "UNSUPPORTED", 3]


async def test_only_writers_are_uncertain(port, autojump_clock):
    port.node.failures = ["", "timeout"]
    assert await concurrently(port, "INCR k", "INCR k", "SET k x NX") == [1, "UNCERTAIN", "UNAVAILABLE"]
    assert len(port.node.commits) == 2


async def test_failed_commit_is_split(port, autojump_clock):
    port.node.failures = ["", "too-large", "too-large"]
    assert await concurrently(port, "INCR k", "APPEND k x", "INCR k") == [1, "UNSUPPORTED", 2]


async def test_pipeline_is_one_transaction(port, autojump_clock):
    commands = [f"INCR k{number % 5}" for number in range(10)]
    assert await pipelined(Connection(port), commands) == [1] * 5 + [2] * 5
    assert [commit.at_once for commit in port.node.commits] == [True]


async def test_pipeline_backs_off_after_a_conflict(port, autojump_clock):
    connection, commands = Connection(port), [f"SET k{number} v" for number in range(8)]
    port.node.failures = ["locked"]
    assert await pipelined(connection, commands * 2) == ["OK"] * 16
    assert [commit.key for commit in port.node.commits[1:]] == [f"k{number}" for number in range(8)] * 2
    port.node.commits.clear()
    await pipelined(connection, commands)
    assert len(port.node.commits) == 1


class OneOwner:
    """Another port of the same keys owns them all, and runs no scripts. `sent` has its outcomes."""

    def __init__(self, node, is_silent=False):
        self.jobs, self.sent = ForwardedJobs(Port(node, Memory(1 << 20), None, 3, False)), []
        self.is_silent = is_silent

    def owner_of(self, key):
        return "n2"

    async def forward(self, owner, work, timeout_s):
        self.sent.append(await self.jobs._outcome(work, timeout_s))
        if self.is_silent:
            return Failed(1, "timeout", "no response")
        return None if isinstance(self.sent[-1], Failed) else self.sent[-1]


async def test_owner_answers_in_the_protocol_of_the_client(port, autojump_clock):
    port.owners, connection = OneOwner(port.node), Connection(port)
    connection.protocol = 3
    replies = await pipelined(connection, ["INCR k", "SET k v NX"])
    assert ([encode(reply, 3) for reply in replies], len(port.owners.sent)) == ([b":1\r\n", b"_\r\n"], 1)


async def test_large_response_stays_at_its_node(port, autojump_clock):
    port.owners, port.node.values["k"] = OneOwner(port.node), bytes(10_000)
    assert await pipelined(Connection(port), ["GETSET k new"]) == [bytes(10_000)]
    assert (len(port.owners.sent), len(port.node.commits)) == (1, 1)


async def test_owner_without_scripts_declines(port, autojump_clock):
    port.owners = OneOwner(port.node)
    port.known_scripts.add(digest := digest_of(b"return 1"), b"return 1")
    await respond(Connection(port), [b"EVALSHA", digest, b"1", b"k"])
    assert [outcome.code for outcome in port.owners.sent] == ["unavailable"]


async def test_silent_owner_leaves_the_outcome_unknown(port, autojump_clock):
    port.owners, connection = OneOwner(port.node, is_silent=True), Connection(port)
    assert await pipelined(connection, ["INCR k", "INCR k"]) == ["UNCERTAIN"] * 2
    assert (port.node.values, connection.backend.is_uncertain) == ({"k": b"2"}, True)


@pytest.mark.real
def test_nobody_sees_a_pipeline_out_of_order(store, nodes, connect):
    """Each pipeline raises the keys from the first to the last, and the reader goes the other way."""
    keys, reader = [f"k{number}" for number in range(8)], connect(nodes[1])

    def write():
        for value in range(1, 41):
            store.socket.sendall(b"".join([packed("SET", key, value) for key in keys]))
            assert [store.response() for _ in keys] == ["OK"] * len(keys)

    assert store("MSET", *[word for key in keys for word in (key, 0)]) == "OK"
    with ThreadPoolExecutor(1) as threads:
        writing = threads.submit(write)
        while not writing.done():
            values = [int(reader("GET", key)) for key in reversed(keys)]
            assert values == sorted(values)
        writing.result()


def count(client, way):
    if way == 0:
        return client("INCR hits")
    if way == 1:
        return client("EVAL", INCREMENT, 1, "hits")
    client.socket.sendall(packed("MULTI") + packed("INCR", "hits") + packed("EXEC"))
    response = [client.response() for _ in range(3)][-1]
    return response if isinstance(response, Error) else response[0]


def count_on(clients, each):
    def work(number):
        return [count(clients[number], (number + step) % 3) for step in range(each)]

    with ThreadPoolExecutor(len(clients)) as threads:
        return [response for responses in threads.map(work, range(len(clients))) for response in responses]


@pytest.mark.real
def test_hot_key_counts_each_client_once(store, nodes, connect):
    assert sorted(count_on([connect(node) for node in nodes * 3], 30)) == list(range(1, 271))


@pytest.mark.real
@pytest.mark.slow
def test_hot_key_outlives_each_node(tmp_path, connect):
    """One of the nodes is the key's owner."""
    with redis_nodes(tmp_path, 3) as nodes:
        responses = []
        for victim in nodes:
            responses += count_on([connect(node) for node in nodes * 2], 20)
            victim.end(signal.SIGKILL)
            survivors = [connect(node) for node in nodes * 2 if node is not victim]
            responses += count_on(survivors, 20)
            victim.start()
            while isinstance(connect(victim)("GET hits"), Error):
                pass
        counts = [response for response in responses if isinstance(response, int)]
        errors = [response.code for response in responses if isinstance(response, Error)]
        assert len(set(counts)) == len(counts) > 500
        assert len(counts) <= int(connect(nodes[0])("GET hits")) <= len(counts) + errors.count("UNCERTAIN")
