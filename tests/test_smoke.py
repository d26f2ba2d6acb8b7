"""The only tests of `make test` that start processes: a real node, a simulated program and the pytest plugin.

They show that the installation works, and they need neither root nor system packages. Without a C compiler,
the simulator must say that it needs one, and the plugin is tried on real processes.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys

import pytest

from tests.support.command import harness, result_of
from tests.support.nodes import ROOT, kv, real_nodes

pytestmark = [pytest.mark.real, pytest.mark.smoke]

CAN_SIMULATE = shutil.which("cc") is not None
COUNTER = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import urlopen

counts = {}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        _, key, amount = self.path.split("/")
        counts[key] = counts.get(key, 0) + int(amount) * int(sys.argv[3])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % counts[key])


def add(node, key, amount):
    with urlopen(f"{node.url}/{key}/{amount}") as response:
        return int(response.read())


def check(factor, chaos_cluster, chaos_run):
    counter = chaos_cluster([sys.executable, __file__, "{host}", "{port}", factor], nodes=1)
    calls = {"read": lambda node, key: add(node, key, 0), "add": add}
    assert chaos_run(counter, calls, model="counter", faults=[], time_limit_s=0.1, min_operations=50).valid


def test_correct(chaos_cluster, chaos_run):
    check("1", chaos_cluster, chaos_run)


def test_adds_twice(chaos_cluster, chaos_run):
    check("2", chaos_cluster, chaos_run)


if __name__ == "__main__":
    HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


def test_real_node_survives_kill(tmp_path):
    with real_nodes(tmp_path, 1) as (node,):
        assert kv("put", "colour", "green", "--node", node.address).returncode == 0
        node.end(signal.SIGKILL)
        node.start()
        assert kv("get", "colour", "--node", node.address).stdout == "green\n"


def test_simulated_program_runs(tmp_path):
    system = ("--system", "tests.support.programs:Registers", "--cluster", "sim", "--nodes", "1")
    words = ("--faults", "none", "--time-limit", "1", "--rate", "50", "--seed", "1", "--json")
    done = harness(tmp_path, "run", *system, *words, PYTHONPATH=str(ROOT))
    result = result_of(done)
    assert result["status"] == "valid" if CAN_SIMULATE else "needs a C compiler" in result["failures"][0]


def test_plugin_tells_broken_from_correct(tmp_path):
    (tmp_path / "test_counter.py").write_text(COUNTER)
    plugins = ("--disable-plugin-autoload", "-p", "chaos", "-p", "no:cacheprovider")
    chaos = ("--chaos", "--chaos-sim") if CAN_SIMULATE else ("--chaos",)
    command = (sys.executable, "-m", "pytest", *plugins, *chaos, "--chaos-seed", "1", "-rA")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "PASSED test_counter.py::test_correct" in done.stdout, done.stdout + done.stderr
    assert "FAILED test_counter.py::test_adds_twice" in done.stdout
    assert "invalid" in done.stdout.lower()
