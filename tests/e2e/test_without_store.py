"""The test of a service does not load the bundled store, from its start to its report."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.real, pytest.mark.slow]

SERVER = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Forgetful(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"0")

HTTPServer((sys.argv[1], int(sys.argv[2])), Forgetful).serve_forever()
"""
TEST = """
import sys
from pathlib import Path
from urllib.request import urlopen

from stormcellar import Scenario, Service, invariant, operation

class Visits(Scenario):
    @operation
    def visit(self, node):
        urlopen(node.url, timeout=1).close()

    @invariant
    def visits_are_counted(self, node, history):
        with urlopen(node.url, timeout=1) as response:
            assert int(response.read()) >= len(history.ok("visit"))

def test_visits(chaos_run):
    service = Service({"app": [sys.executable, "server.py", "{host}", "{port}"]}, cwd=Path(__file__).parent)
    chaos_run(service, Visits, time_limit=2, faults=["kill"])
"""
GUARD = """
import sys

def record(event, arguments):
    if event == "import" and arguments[0].startswith("stormcellar.store"):
        with open({record!r}, "a") as file:
            print(arguments[0], file=file)

sys.addaudithook(record)
"""
"""Records the imports of the processes that a search starts, too."""
PYTEST = """
import sys, pytest
status = pytest.main(sys.argv[1:])
print("of the store:", [name for name in sys.modules if name.startswith("stormcellar.store")])
sys.exit(status)
"""


@pytest.mark.parametrize("flags", ["--chaos-sim --chaos-runs 2", "--chaos"])
def test_service_imports_no_store(tmp_path: Path, flags: str) -> None:
    record = tmp_path / "imported.txt"
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "test_visits.py").write_text(TEST)
    (tmp_path / "guard").mkdir()
    (tmp_path / "guard/sitecustomize.py").write_text(GUARD.format(record=str(record)))
    path = os.pathsep.join(filter(None, [str(tmp_path / "guard"), os.environ.get("PYTHONPATH")]))
    done = subprocess.run(
        [sys.executable, "-c", PYTEST, *flags.split()],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    assert "visits_are_counted" in done.stdout
    assert list(tmp_path.rglob("*.html"))
    assert bool(list(tmp_path.rglob("schedule.jsonl"))) == ("--chaos-sim" in flags), "only a search shrinks"
    assert "of the store: []" in done.stdout
    assert not record.exists(), record.read_text()
