"""The port's logins, metrics and traces, and its errors during an outage."""

import re
import shlex
import signal
from contextlib import closing
from http.client import HTTPConnection

import pytest
import redis

from stormcellar.store.core.messages import DEFINITE, Found
from stormcellar.store.resp.commands import COMMANDS, respond
from stormcellar.store.resp.connection import Connection, Port
from stormcellar.store.resp.memory import Memory
from tests.support.nodes import ROOT, RealNode, cluster_port, kv
from tests.support.resp import ANY_PORT, PATIENCE_S, FailingNode, packed, redis_nodes


@pytest.mark.parametrize("code", DEFINITE)
@pytest.mark.parametrize("command", [b"SET k v", b"INCR k", b"MSET k v l w"])
async def test_error_says_what_may_have_happened(code, command, autojump_clock):
    node = FailingNode(code)
    error = await respond(Connection(Port(node, Memory(1 << 20), None, 0.1, False)), command.split())
    if DEFINITE[code]:
        assert str(error).split()[0] in ("UNSUPPORTED", "OOM", "UNAVAILABLE")
    else:
        assert (str(error).split()[0], node.writes) == ("UNCERTAIN", 1)


@pytest.mark.real
def test_outage_keeps_the_connection(tmp_path, connect):
    with redis_nodes(tmp_path, 3, redis_timeout_ms=500) as nodes:
        client = connect(nodes[0])
        for node in nodes[1:]:
            node.end(signal.SIGKILL)
        client.socket.sendall(packed("INCR", "k") * 50 + packed("ECHO", "open"))
        *errors, echo = [client.response() for _ in range(51)]
        assert ({error.code for error in errors}, echo) == ({"UNAVAILABLE"}, b"open")
        assert "earlier command" in errors[-1].text
        nodes[1].start()
        assert any(client("GET k") == "$-1" for _ in range(200))


async def test_readonly_allows_stale_reads():
    ages = []

    class Node:
        async def ask(self, body, timeout_s):
            ages.append(body.stale_ms)
            return Found(1, None)

    connection = Connection(Port(Node(), Memory(1 << 20), None, PATIENCE_S, False))
    script = {
        "GET a": [0],
        "READONLY": [],
        "GET b": [5000],
        "GETDEL c": [0],
        "WATCH d": [0],
        "GET d": [0],
        "UNWATCH": [],
        "EXISTS e": [5000],
        "READWRITE": [],
        "GET f": [0],
    }
    for command, expected in script.items():
        ages.clear()
        await respond(connection, command.encode().split())
        assert ages == expected, command


@pytest.mark.real
@pytest.mark.parametrize(("option", "refusal"), [("--secret", "NOAUTH"), ("--tls", "requires TLS")])
def test_url_of_a_cluster_logs_in(tmp_path, connect, option, refusal):
    lab = tmp_path / "my lab"
    kv("cluster", "init", str(lab), "--nodes", "1", "--redis", option, "--port", str(cluster_port()))
    url = shlex.split((lab / "env").read_text())[-1].removeprefix("REDIS_URL=")
    node = RealNode(lab / "n1.toml")
    node.start()
    try:
        assert refusal in connect(node)("SET k v").text
        with redis.from_url(url) as client:
            large = [bytes([number]) * (1 << 20) for number in range(3)]
            pipeline = client.pipeline(transaction=False).set("k", "v")
            assert pipeline.echo(large[0]).echo(large[1]).echo(large[2]).execute() == [True, *large]
            with pytest.raises(redis.exceptions.NoPermissionError, match="redis_flush"):
                client.flushdb()
        stranger = url.replace("default:", "default:x").partition("&ssl_certfile")[0]
        with redis.from_url(stranger, retry=None) as client, pytest.raises(redis.ConnectionError):
            client.ping()
    finally:
        node.end(signal.SIGKILL)


@pytest.mark.real
def test_commands_have_metrics_and_traces(tmp_path, connect):
    trace, traces = "ab" * 16, tmp_path / "traces.jsonl"
    with redis_nodes(tmp_path, 1, http=ANY_PORT, traces=traces) as (node,):
        client = connect(node)
        assert client(f"CLIENT SETINFO TRACEPARENT 00-{trace}-{'cd' * 8}-01") == "OK"
        assert client("SET traced v") == connect(node)("SET unseen v") == "OK"
        with closing(HTTPConnection("127.0.0.1", node.ready["http_port"])) as http:
            http.request("GET", "/metrics")
            metrics = http.getresponse().read().decode()
        node.end(signal.SIGTERM)
    assert 'op="put",outcome="ok"} 2' in metrics
    assert "stormcellar_redis_connections 2" in metrics
    assert [word in traces.read_text() for word in (trace, "traced", "unseen")] == [True, True, False]


def test_manual_lists_all_commands():
    rows = re.findall(r"^\|.*", (ROOT / "docs/store/redis.md").read_text(), re.MULTILINE)
    assert set(re.findall(r"`(\w+)`", "".join(rows))) == {name.decode() for name in COMMANDS}
