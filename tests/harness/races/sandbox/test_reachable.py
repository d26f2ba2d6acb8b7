"""`--races-reach` lets the tests reach a server again, but no replay."""

import os
import socket
import subprocess
import sys
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from stormcellar.errors import InvalidInput
from stormcellar.harness.races.model.endpoints import Endpoint
from stormcellar.harness.races.sandbox.reachable import Gateway, leading_out, take_detours
from tests.support import denying

TESTS = """
import contextlib, flask, os, pytest, sqlalchemy, urllib.request

app, engine = flask.Flask(__name__), sqlalchemy.create_engine("sqlite://")

def tell(server, word):
    urllib.request.urlopen(f"http://localhost:{os.environ[server]}/{word}").close()

@app.post("/visit")
def visit():
    with contextlib.suppress(OSError):
        tell("STORE", "test" if os.getpid() == TEST_PROCESS else "replay")
    with engine.begin() as connection:
        connection.exec_driver_sql("UPDATE visits SET n = n + 1")
    return ""

TEST_PROCESS = os.getpid()

def test_visit():
    tell("STORE", "fixture")
    with pytest.raises(OSError):
        tell("OTHER", "fixture")
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE visits AS SELECT 0 AS n")
    app.test_client().post("/visit")
"""


@pytest.fixture
def store():
    class Store(BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.paths.append(self.path)
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Store) as server:
        server.paths = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    "text", ["9000", "store", "store:0", "store:99999", "http://store:80", "a@store:80", ""]
)
def test_address_needs_host_and_port(text):
    with pytest.raises(InvalidInput, match="a host and a port"):
        Endpoint.parse(text)


@pytest.mark.parametrize("text", ["minio:9000", "[::1]:80"])
def test_address_keeps_its_spelling(text):
    assert str(Endpoint.parse(text)) == text


def test_open_connection_ends_before_replays(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", socket.getaddrinfo)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        closing(Gateway([server.getsockname()])) as gateway,
    ):
        with leading_out([Endpoint("store.invalid", 80)], os.dup(gateway.inner.fileno()), True) as detours:
            take_detours(detours)
            client = socket.create_connection(("Store.invalid", 80))
            client.sendall(b"a")
            accepted, _ = server.accept()
            assert accepted.recv(1) == b"a"
        with client, accepted:
            assert client.recv(1) == accepted.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("store.invalid", 80))


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    "denied",
    [
        pytest.param("ptrace", marks=pytest.mark.needs("mounts")),
        "unshare",
        "unshare,ptrace",
    ],
)
def test_only_tests_reach_named_server(tmp_path, store, denied):
    (tmp_path / "test_visits.py").write_text(TESTS)
    with socket.create_server(("127.0.0.1", 0)) as other:
        variables = {
            "STORE": str(store.server_port),
            "OTHER": str(other.getsockname()[1]),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_ADDOPTS": "-q -p stormcellar.harness.pytest_plugin --races-once --races-db sqlite",
        }
        option = f"--races-reach=127.0.0.1:{store.server_port}"
        words = [sys.executable, denying.__file__, denied, "-m", "pytest", option]
        done = subprocess.run(words, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert store.paths == ["/fixture", "/test"]
