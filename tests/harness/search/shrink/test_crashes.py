"""A server that exits by itself is a failure that can be shrunk."""

import sys
from urllib.request import urlopen

import pytest

from stormcellar import Scenario, Service, operation, run
from stormcellar.checkers.notes import NodeExited, first_of

SERVER = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/export":
            os._exit(3)
        self.send_response(200)
        self.end_headers()

HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


class Visits(Scenario):
    @operation(weight=8)
    def browse(self, node):
        urlopen(f"{node.url}/", timeout=8).close()

    @operation
    def export(self, node):
        urlopen(f"{node.url}/export", timeout=8).close()


@pytest.mark.real
def test_crash_of_real_process_is_shrunk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    service = Service({"web": [sys.executable, "-c", SERVER, "{host}", "{port}"]})
    result = run(service, Visits, cluster="local", faults=[], seed=1, time_limit=20, rate=50, shrink=True)
    assert result.status == "failed"
    assert sum(op.type == "invoke" for op in result.history) > 1
    assert [op.f for op in result.smallest.history if op.type == "invoke"] == ["export"]
    assert first_of(NodeExited, result.smallest.typed_notes).node == "web"
