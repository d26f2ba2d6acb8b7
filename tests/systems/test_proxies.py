"""Our requests to nodes ignore a proxy in the environment."""

import importlib
import re
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from stormcellar import systems
from stormcellar.systems.clients import direct


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200, self.path)
        self.end_headers()


@pytest.mark.real
def test_request_goes_to_the_node(monkeypatch):
    """The server is its own proxy, which would get the whole URL."""
    with HTTPServer(("127.0.0.1", 0), Echo) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        monkeypatch.setenv("http_proxy", url)
        monkeypatch.setenv("no_proxy", "")
        Thread(target=server.handle_request, daemon=True).start()
        with importlib.reload(direct).urlopen(f"{url}/health") as response:
            assert response.reason == "/health"
    assert "http_proxy" not in direct.direct_environment()


def test_descriptions_avoid_the_default_opener():
    pattern = re.compile(r"^(from|import) urllib.request", re.MULTILINE)
    files = Path(systems.__file__).parent.rglob("*.py")
    assert [file.name for file in files if pattern.search(file.read_text())] == ["direct.py"]
