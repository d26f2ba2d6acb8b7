"""What clients of the gallery make of a database's answers, with made-up ones."""

from __future__ import annotations

import io
import json
from contextlib import nullcontext
from email.message import Message
from itertools import cycle
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock
from urllib.error import HTTPError

import pytest

from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.runner.missing_key import missing_key
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import switch_on
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.systems import Node

NODES = [Node(f"n{number}", f"127.0.0.{number}", 5000) for number in range(1, 8)]


def database(name: str, **settings: Any) -> Any:
    kind: Any = lookup.find(name).kind
    return kind(**settings)


def client_of(made: Any) -> Any:
    return made.client(made, NODES[0], NODES)


@pytest.mark.parametrize(
    ("wait", "followers", "is_certain"), [(2, 1, False), (2, 2, True), (-1, 5, False), (-1, 6, True)]
)
def test_redis_read_waits_like_write(wait: int, followers: int, is_certain: bool) -> None:
    client = client_of(database("redis", wait=wait))
    client.sentinel = SimpleNamespace(sentinel_get_master_addr_by_name=lambda name: ("127.0.0.1", 1))

    connection = Mock(**{"can_read.return_value": False})
    connection.read_response.side_effect = cycle([["7"], 0, followers])
    client.server = lambda *address: Mock(**{"connection_pool.make_connection.return_value": connection})
    if is_certain:
        assert client.read("x") == 7
        client.nodes = [client.node._replace(name="primary", host="127.0.0.1", port=1)]
        assert client.add("x", 1).via == "primary"
    else:
        with pytest.raises(TimeoutError):
            client.read("x")


async def test_redis_names_its_server():
    """Subclasses get the plain value from `read`, and only the history has the server."""
    client = client_of(database("redis"))
    client.open = lambda: None
    client.sentinel = SimpleNamespace(sentinel_get_master_addr_by_name=lambda name: ("127.0.0.2", 5000))
    connection = Mock(**{"can_read.return_value": False, "read_response.return_value": ["[7]"]})
    client.server = lambda *address: Mock(**{"connection_pool.make_connection.return_value": connection})
    assert client.read("set/s1") == [7]
    session = await ClientSession.open(client, lambda: None, 60)
    assert await session.call(Call("read", "set/s1"), 60) == [7]
    assert session.via == "n2"
    client.read_all = lambda keys: [8]  # as in a subclass that reads from replicas
    assert await session.call(Call("read", "r1"), 60) == 8
    assert session.via is None
    await session.close()


def test_etcd_lock_after_expired_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first lock was granted although its lease, and so its key, is gone."""
    found = [{}, {"kvs": [{"create_revision": "17"}]}]

    def ask(node: Node, path: str, **asked: Any) -> Any:
        return {"lease/grant": {"ID": 1}, "lock/lock": {"key": "a"}}.get(path) or found.pop(0)

    fenced, plain = (client_of(database("etcd", locks=locks)) for locks in ("fenced", ""))
    monkeypatch.setitem(type(fenced).acquire.__globals__, "ask", ask)
    assert plain.acquire("x") is True
    assert fenced.acquire("x") is False
    assert fenced.acquire("x") == 17


@pytest.mark.needs("pip install PyMySQL")
@pytest.mark.parametrize("code", [1047, 1213])
def test_galera_error_at_commit(code: int) -> None:
    import pymysql

    def fail() -> None:
        raise pymysql.OperationalError(code, "")

    client = client_of(database("galera"))
    connection = dict.fromkeys(("query", "begin", "rollback", "commit"), lambda *words: None)
    client._connection = SimpleNamespace(**connection, server_status=0)
    with pytest.raises(Refused), client.transaction():
        fail()
    client._connection.commit = fail
    with pytest.raises(TimeoutError), client.transaction():
        pass
    client._connection.rollback = fail
    with pytest.raises(ConnectionError), client.transaction():
        fail()


@pytest.mark.needs("pip install PyMySQL")
@pytest.mark.parametrize(
    ("count", "away", "is_killed"), [(3, "", True), (3, "n1", True), (3, "n2", False), (2, "", False)]
)
def test_galera_keeps_its_majority(count: int, away: str, is_killed: bool) -> None:
    import pymysql

    def connect(node: Node) -> Any:
        error = pymysql.OperationalError(1047, "") if node.name == away else None
        return Mock(**{"query.side_effect": error})

    galera, control = database("galera"), Mock()
    galera.connect = connect
    with nullcontext() if is_killed else pytest.raises(Refused):
        galera.crash_one(NODES[0], NODES[:count], control)
    assert control.kill.called == is_killed


def mongodb_client(behaviour: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    made = database("mongodb")
    made.mongo, made.retrying = MagicMock(), MagicMock()
    client = client_of(made)
    client.open()
    client.session.in_transaction = False
    switch_on(client, [behaviour])
    monkeypatch.setattr("time.sleep", lambda seconds: None)
    return client


@pytest.mark.needs("pip install pymongo")
def test_mongodb_repeats_unknown_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    from pymongo.errors import PyMongoError

    unknown = PyMongoError("", ["UnknownTransactionCommitResult"])
    aborted = PyMongoError("", ["TransientTransactionError"])
    client = mongodb_client("repeated-commits", monkeypatch)
    client.session.commit_transaction.side_effect = [unknown, unknown, None, unknown, aborted]
    with client.transaction():
        client.append("x", 1)
    with pytest.raises(Refused), client.transaction():
        client.append("x", 1)
    assert client.session.commit_transaction.call_count == 5


@pytest.mark.needs("pip install pymongo")
def test_mongodb_loses_some_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    client = mongodb_client("repeated-commits", monkeypatch)
    for _ in range(8):
        with client.transaction():
            client.append("x", 1)
        with client.transaction():  # without changes, the driver commits it
            pass
    assert client.session.commit_transaction.call_count == 12


@pytest.mark.needs("pip install pymongo")
def test_mongodb_retry_is_never_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first attempt may have succeeded before the second one found no server."""
    from pymongo.errors import ServerSelectionTimeoutError

    client = mongodb_client("retryable-writes", monkeypatch)
    client.database.retrying["test"].values.update_one.side_effect = ServerSelectionTimeoutError("")
    with pytest.raises(ServerSelectionTimeoutError):
        client.write("x", 1)


@pytest.mark.needs("pip install kazoo")
def test_zookeeper_multi_reports_its_failure() -> None:
    """kazoo returns the errors of a `multi` instead of raising them."""
    from kazoo.exceptions import BadVersionError, RolledBackError, RuntimeInconsistency

    client = client_of(database("zookeeper"))
    switch_on(client, ["multi"])
    client.session = Mock(**{"get.return_value": (b"1", SimpleNamespace(version=0))})
    failed = [RolledBackError(), BadVersionError(), RuntimeInconsistency()]
    client.session.transaction().commit.side_effect = [failed, [Mock(), True, Mock()]]
    assert client.cas("x", "1", "2") is False
    assert client.cas("x", "1", "2") is True


@pytest.mark.needs("pip install pymongo")
def test_mongodb_error_code_in_timestamp() -> None:
    from pymongo.errors import NotPrimaryError

    refusals = type(client_of(database("mongodb"))).update.__globals__["refusals"]
    with pytest.raises(Refused), refusals():
        raise NotPrimaryError("", {"code": 10107})
    with pytest.raises(NotPrimaryError), refusals():
        raise NotPrimaryError("", {"code": 11602, "operationTime": 10107})


@pytest.mark.needs("pip install kazoo")
def test_zookeeper_cas_compares_with_newest_value() -> None:
    """A node that has missed a write gets it with the next write of its own."""
    values = {"/": b"", "x": b"1"}

    def write(key: str, value: bytes, version: int = -1) -> None:
        values.update({"x": b"2"} if key == "/" else {key: value})

    session = SimpleNamespace(
        ensure_path=lambda key: None, set=write, get=lambda key: (values[key], SimpleNamespace(version=0))
    )
    client = client_of(database("zookeeper"))
    client.session = session
    assert client.cas("x", "1", "3") is False
    assert client.cas("x", "2", "3") is True


def test_pysyncobj_nodes_import_our_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", "/opt/old-release")
    assert database("pysyncobj").environment(NODES[0], NODES) == {"PYTHONPATH": "/opt/old-release"}


@pytest.mark.parametrize(("queue", "policies"), [("quorum", 0), ("classic", 1)])
def test_rabbitmq_policy_for_copies(queue: str, policies: int) -> None:
    files = database("rabbitmq", queue=queue).files(NODES[0], NODES)
    assert files["definitions.json"].count("ha-mode") == policies


@pytest.mark.needs("pip install nats-py")
@pytest.mark.parametrize(("nodes", "copies"), [(3, 3), (7, 5)])
def test_nats_copies_are_limited(nodes: int, copies: int, monkeypatch: pytest.MonkeyPatch) -> None:
    import asyncio

    import nats

    asked: dict[str, Any] = {}

    async def add_stream(**options: Any) -> None:
        asked.update(options)

    async def stream_info(name: str) -> None:
        if not asked:
            raise nats.js.errors.NotFoundError

    async def connect(*words: Any, **options: Any) -> Any:
        log = SimpleNamespace(add_stream=add_stream, stream_info=stream_info)
        return SimpleNamespace(jetstream=lambda timeout: log)

    monkeypatch.setattr(nats, "connect", connect)
    made = database("nats")
    asyncio.run(made.client(made, NODES[0], NODES[:nodes]).open())
    asyncio.run(made.client(made, NODES[0], NODES[:1]).open())  # which must leave the log alone
    assert asked["num_replicas"] == copies


@pytest.mark.needs("pip install nats-py")
@pytest.mark.parametrize(
    ("reason", "has_log"),
    [("stream assignment error: raft: snapshot corrupt", None), ("group node unhealthy", True)],
)
def test_nats_replica_that_gave_up(reason: str, has_log: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica that only lags is still compared."""
    from stormcellar.systems.clients import nats

    def monitored(node: Node, path: str) -> Any:
        if path == "healthz":
            raise HTTPError(path, 503, "", Message(), io.BytesIO(json.dumps({"error": reason}).encode()))
        return {"account_details": [{"stream_detail": [{"name": "log"}]}]}

    monkeypatch.setattr(nats, "monitored", monitored)
    assert nats._has_log(NODES[0]) is has_log


@pytest.mark.needs("pip install nats-py")
async def test_nats_lagging_replica_is_no_empty_set() -> None:
    from nats.js.errors import NotFoundError

    client = client_of(database("nats"))
    client.events = AsyncMock(side_effect=NotFoundError())
    with pytest.raises(Refused) as raised:
        await client.read("x")
    assert missing_key(raised.value, Call("read", "x")) is None


@pytest.mark.parametrize(("code", "raised"), [("PreconditionFailed", Refused), ("SlowDown", OSError)])
def test_s3_conditional_write(code: str, raised: type, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a failed condition proves that the object was not written."""
    client, sent = client_of(database("s3")), []
    monkeypatch.setitem(type(client).cas.__globals__, "ClientError", OSError)

    def put_object(**request: Any) -> None:
        sent.append(request["IfMatch"])
        error: Any = OSError()
        error.response = {"Error": {"Code": code}}
        raise error

    found = {"ETag": "tag"}
    client.s3 = SimpleNamespace(
        get_object=lambda **_: found | {"Body": io.BytesIO(b"1")}, put_object=put_object
    )
    assert client.cas("x", 2, 3) is False
    with pytest.raises(raised):
        client.cas("x", 1, 3)
    assert sent == ["tag"]


def test_seaweedfs_shares_no_socket() -> None:
    made = database("seaweedfs")
    command = made.commands(NODES[0], NODES[:1])["weed"]
    ports = {int(word.partition("=")[2]) for word in command if ".port.grpc=" in word}
    assert len(ports - {19333, 18080, 18888, 18333}) == 4
    assert made.commands(NODES[0], NODES[:1])["weed"] == command, "a restart keeps them"
