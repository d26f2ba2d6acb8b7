"""What leads clients to a node that works: health checks and Sentinel's events."""

import socket
from io import BytesIO

import pytest
import trio

from stormcellar.store.net.address import Address
from stormcellar.store.persistence import disk, hang_watch
from stormcellar.store.resp import server
from stormcellar.store.resp.commands import respond
from stormcellar.store.resp.connection import FRESH_S, Connection, Port
from stormcellar.store.resp.events import CONFIRM_S, SUBSCRIPTIONS_MAX, Announcer
from stormcellar.store.resp.memory import Memory
from stormcellar.store.resp.wire import decode, encode
from tests.support.resp import packed
from tests.support.runtimes import Nodes

OF_NODE_REDIS = "PSUBSCRIBE switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done"
SWITCH = [b"message", b"+switch-master", b"stormcellar 0.0.0.0 0 n2.test 9001"]
LONG_S = 10 * CONFIRM_S


class Node:
    def __init__(self):
        self.has_majority, self.silent, self.rounds = True, [], 0

    async def reaches_majority(self, timeout_s):
        self.rounds += 1
        await trio.sleep(0.001 if self.has_majority else timeout_s)
        return self.has_majority


@pytest.fixture
def port():
    return Port(Node(), Memory(1 << 20), None, 2, False, advertised=Address("n2.test", 9001))


@pytest.fixture
async def subscribe(port, nursery):
    """Returns the list to which the messages of a new subscriber are added."""
    announcer = Announcer(port, lambda: port.node.silent)
    nursery.start_soon(announcer.run)

    async def subscribed(command):
        connection, messages = Connection(port), []
        await ask(connection, command)
        port.subscribers[connection] = lambda reply: messages.append(decode(BytesIO(encode(reply, 2))))
        return messages

    return subscribed


async def ask(connection, command):
    return encode(await respond(connection, command.encode().split()), connection.protocol)


async def passed_checks(port):
    signs = {"PING": b"+PONG", "INFO replication": b"role:master", "INFO": b"role:master", "ROLE": b"master"}
    return [sign in await ask(Connection(port), check) for check, sign in signs.items()]


async def test_minority_fails_health_checks(port, autojump_clock):
    for has_majority in (True, False, True):
        port.node.has_majority = has_majority
        await trio.sleep(FRESH_S)
        assert await passed_checks(port) == [has_majority] * 4


async def test_trouble_fails_health_checks(port, subscribe, autojump_clock):
    messages, connection = await subscribe("SUBSCRIBE +sdown"), Connection(port)
    assert all(await passed_checks(port))
    port.trouble = lambda: "its disk hangs"
    assert not any(await passed_checks(port))
    for command in ("PING", "SENTINEL MASTER stormcellar"):
        assert b"its disk hangs" in await ask(connection, command)
    assert await ask(connection, "SENTINEL GET-MASTER-ADDR-BY-NAME stormcellar") == b"*-1\r\n"
    await trio.sleep(LONG_S)
    assert len(messages) == 1


async def test_hanging_disk_fails_ping(monkeypatch):
    monkeypatch.setattr(hang_watch, "LOOK_S", 0.002)
    monkeypatch.setattr(disk, "PROBE_S", 0.005)
    nodes = Nodes(1, redis=True)
    async with nodes.running():
        await ping_until(nodes, b"+PONG")
        nodes.disks["n1"].gate.clear()
        await ping_until(nodes, b"its disk hangs")
        nodes.disks["n1"].gate.set()
        await ping_until(nodes, b"+PONG")


async def test_awaited_load_fails_ping():
    nodes = Nodes(1, redis=True, await_load=True)
    async with nodes.running():
        await ping_until(nodes, b"kv load")


async def ping_until(nodes, part):
    async with await trio.open_tcp_stream(*nodes.redis["n1"]) as stream:
        while True:
            await stream.send_all(packed("PING"))
            if part in await stream.receive_some():
                return
            await trio.sleep(0.005)


async def test_minority_lets_clients_connect(port):
    port.node.has_majority = False
    connection = Connection(port)
    for command in ("HELLO 3", "CLIENT SETNAME me", "SELECT 0", "INFO server", "SUBSCRIBE +sdown", "PING"):
        assert not (await ask(connection, command)).startswith(b"-")
    assert port.node.rounds == 0


async def test_health_checks_share_a_round(port, autojump_clock):
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(passed_checks, port)
    assert port.node.rounds == 1


async def test_named_master_confirms_its_role(port, autojump_clock):
    port.node.has_majority = False
    await passed_checks(port)
    port.node.has_majority = True
    assert b"n2.test" in await ask(Connection(port), "SENTINEL MASTER stormcellar")
    assert all(await passed_checks(port))


async def test_each_silence_is_announced_once(port, subscribe, autojump_clock):
    messages = await subscribe("SUBSCRIBE +switch-master +replica-reconf-done")
    for silent, count in ((["n1"], 1), ([], 1), (["n1"], 2), (["n1", "n4"], 3), (["n4"], 3)):
        port.node.silent = silent
        await trio.sleep(LONG_S)
        assert messages == [SWITCH] * count


async def test_refuted_suspicion_moves_nobody(port, subscribe, autojump_clock):
    messages = await subscribe("PSUBSCRIBE *")
    for silent in (["n1"], []) * 5:
        port.node.silent = silent
        await trio.sleep(CONFIRM_S / 2)
    assert messages == []


async def test_old_silence_moves_no_newcomer(port, subscribe, autojump_clock):
    port.node.silent = ["n1"]
    await trio.sleep(LONG_S)
    messages = await subscribe("SUBSCRIBE +switch-master")
    await trio.sleep(LONG_S)
    assert (messages, port.node.rounds <= LONG_S / FRESH_S) == ([], True)


async def test_cut_off_node_attracts_nobody(port, subscribe, autojump_clock):
    """After the healing, gossip still needs a moment."""
    switches, others = await subscribe("SUBSCRIBE +switch-master"), await subscribe(OF_NODE_REDIS)
    port.node.has_majority, port.node.silent = False, ["n1", "n3"]
    await trio.sleep(LONG_S)
    port.node.has_majority = True
    await trio.sleep(CONFIRM_S * 0.9)
    port.node.silent = []
    await trio.sleep(LONG_S)
    assert switches == []
    assert [message[2] for message in others] == [b"+sdown", b"+odown", b"-sdown", b"-odown"]
    assert others[0] == [b"pmessage", b"[-+]sdown", b"+sdown", b"master stormcellar n2.test 9001"]


async def test_regained_majority_is_announced(port, subscribe, autojump_clock):
    messages = await subscribe("SUBSCRIBE +switch-master")
    for port.node.has_majority, port.node.silent in ((False, ["n1", "n3"]), (True, ["n1"])):
        await trio.sleep(LONG_S)
    assert messages == [SWITCH]


@pytest.mark.parametrize(
    "command",
    [
        "SUBSCRIBE news",
        "SUBSCRIBE +switch-master news",
        "SUBSCRIBE *",
        "PSUBSCRIBE __keyevent@0__:*",
        "SUBSCRIBE" + "".join(f" +{'a' * size}" for size in range(1, SUBSCRIPTIONS_MAX + 2)),
    ],
    ids=lambda command: command[:30],
)
async def test_other_channels_are_refused(port, command):
    connection = Connection(port)
    assert (await ask(connection, command)).startswith(b"-UNSUPPORTED")
    assert not connection.subscriptions


async def test_resp3_subscriber_may_send_commands(port):
    connection = Connection(port)
    await ask(connection, "HELLO 3")
    assert await ask(connection, "SUBSCRIBE +sdown") == b">3\r\n$9\r\nsubscribe\r\n$6\r\n+sdown\r\n:1\r\n"
    assert await ask(connection, "ECHO a") == b"$1\r\na\r\n"
    assert (await ask(connection, "UNSUBSCRIBE")).endswith(b"+sdown\r\n:0\r\n")


async def test_subscriber_is_never_idle(port, nursery, monkeypatch):
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)

    async def connected(*command):
        stream = await trio.open_tcp_stream(*listener.getsockname())
        await stream.send_all(packed(*command))
        await stream.receive_some()
        return stream

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        nursery.start_soon(server.RespServer(listener, port).run)
        async with (
            await connected("SUBSCRIBE", "+sdown") as subscriber,
            await connected("ECHO", "idle") as idle,
            await connected("ECHO", "new"),
        ):
            assert await idle.receive_some() == b""
            await subscriber.send_all(packed("PING"))
            assert b"pong" in await subscriber.receive_some()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("command", "start"),
    [
        ("CLIENT MAINT_NOTIFICATIONS ON", b"-ERR unknown subcommand"),
        ("CLIENT CAPA redirect", b"-ERR unknown subcommand"),
        ("JSON.GET k", b"-ERR unknown command"),
        ("ZADD k 1 v", b"-UNSUPPORTED unknown command"),
        ("CLIENT LIST", b"-UNSUPPORTED"),
        ("SENTINEL FAILOVER stormcellar", b"-UNSUPPORTED"),
        ("CONFIG SET save x", b"-UNSUPPORTED"),
        ("SCAN 17", b"-UNSUPPORTED"),
    ],
)
async def test_only_redis_own_refusals_say_err(port, command, start):
    assert (await ask(Connection(port), command)).startswith(start)
