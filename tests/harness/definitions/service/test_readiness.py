"""A run, and the end of a restart, wait until the service answers."""

import sys
from urllib.request import urlopen

import pytest

from stormcellar import Scenario, Service, operation, run, set_up_client

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
on_both = pytest.mark.parametrize("cluster", ["sim", pytest.param("local", marks=pytest.mark.slow)])

SERVER = """
import sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503 if time.monotonic() < warm_at else 200)
        self.end_headers()

server = HTTPServer((sys.argv[1], int(sys.argv[2])), Page)
time.sleep(float(sys.argv[3]))
warm_at = time.monotonic() + float(sys.argv[4])
server.serve_forever()
"""
MUTE = """
import socket, sys
listener, kept = socket.create_server((sys.argv[1], int(sys.argv[2]))), []
while sys.argv[3] == "accepts":
    kept.append(listener.accept()[0])
    assert not kept[-1].recv(1), "the probe has sent data"
import time; time.sleep(600)
"""


def server(boot_s: float, warm_up_s: float) -> list:
    return [sys.executable, "-c", SERVER, "{host}", "{port}", boot_s, warm_up_s]


class Pages(Scenario):
    @operation(reads=True)
    def show(self, node):
        urlopen(node.url).close()


class Idle(Scenario):
    @operation(reads=True)
    def look(self): ...


def first_outcome(result, after_ns: int = 0) -> tuple[str, float]:
    """How the first operation since then ended, and its duration in seconds."""
    began = next(op for op in result.history if op.type == "invoke" and op.time >= after_ns)
    ended = next(op for op in result.history[began.index + 1 :] if op.process == began.process)
    return ended.type, (ended.time - began.time) / 1e9


@on_both
def test_open_port_is_not_ready(cluster):
    service = Service(server(boot_s=2, warm_up_s=0), nodes=1)
    result = run(service, Pages, cluster=cluster, seed=1, faults=[], time_limit=0.2, op_timeout=1)
    assert first_outcome(result)[0] == "ok"


@on_both
def test_run_waits_for_health(cluster):
    service = Service(server(boot_s=0, warm_up_s=1), nodes=1, ready="/health")
    assert first_outcome(run(service, Pages, cluster=cluster, seed=1, faults=[], time_limit=0.2))[0] == "ok"


@pytest.mark.parametrize(("boot_s", "warm_up_s"), [(12, 0), (0, 12)])
def test_restart_ends_when_ready(boot_s, warm_up_s):
    service = Service(server(boot_s, warm_up_s), nodes=1, ready="/health")
    result = run(service, Pages, cluster="sim", seed=1, faults=["kill"], time_limit=1, rate=2, concurrency=1)
    asked, started = [op.time for op in result.history if op.f == "start"][:2]
    assert started - asked >= 12e9


@on_both
def test_unhealthy_service_names_status(cluster):
    service = Service(server(boot_s=0, warm_up_s=600), nodes=1, ready="/health", ready_s="3s")
    result = run(service, Pages, cluster=cluster, seed=1, faults=[])
    assert result.status == "failed"
    assert "GET /health returned 503" in result.failures[0]


@on_both
@pytest.mark.parametrize("behavior", ["accepts", "only listens"])
def test_other_protocols_still_start(cluster, behavior):
    service = Service([sys.executable, "-c", MUTE, "{host}", "{port}", behavior], nodes=1, ready_s=3)
    result = run(service, Idle, cluster=cluster, seed=1, faults=[], time_limit=0.1)
    assert result.valid, result.text
    assert any("had not accepted a connection" in note for note in result.notes) == (behavior != "accepts")


def test_health_does_not_prolong_faults():
    """The health check needs `db`, which cannot be restarted while the end of the pause waits for it."""
    asks_db = "urlopen('http://{db}', timeout=1)\n        self.send_response(200)"
    source = SERVER.replace("self.send_response(503 if time.monotonic() < warm_at else 200)", asks_db)
    app = [sys.executable, "-c", f"from urllib.request import urlopen{source}", "{host}", "{port}", 0, 0]
    service = Service({"app": app, "db": server(0, 0)}, clients=["app"], ready="/health")
    faults = ["pause:app", "kill:db"]
    result = run(service, Pages, cluster="sim", seed=1, faults=faults, time_limit=8, fault_interval=1, rate=5)
    assert max(entry.healed_s - entry.intended_s for entry in result.ledger) < 5


RESPAWNS = """
import socket, subprocess, sys, time
for _ in range(int(sys.argv[3])):
    subprocess.run(sys.argv[4:])
    time.sleep(0.5)
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    listener.accept()
"""
CRASH = [sys.executable, "-c", "raise KeyError('SETTING')"]


def respawning(times: int, child: list[str]) -> list:
    return [sys.executable, "-c", RESPAWNS, "{host}", "{port}", times, *child]


@pytest.mark.parametrize(("nodes", "ready"), [(1, None), (2, "/health")])
def test_crashing_workers_end_start(nodes, ready):
    """`uvicorn --workers` replaces them for ever, and each one costs the real time of its imports."""
    service = Service(respawning(1000, CRASH), nodes=nodes, ready=ready, ready_s=600)
    result = run(service, Idle, cluster="sim", seed=1, faults=[])
    assert result.status == "failed"
    assert "workers of n1 keep exiting" in result.failures[0]
    assert "KeyError: 'SETTING'" in result.text


@pytest.mark.parametrize(("times", "child"), [(2, CRASH), (8, ["false"])])
def test_other_children_may_fail(times, child):
    service = Service(respawning(times, child), nodes=1)
    assert run(service, Idle, cluster="sim", seed=1, faults=[], time_limit=0.1).valid


def test_workers_may_await_other_node():
    asks = [sys.executable, "-c", "import socket; socket.create_connection(('late', {port})).close()"]
    late = [sys.executable, "-c", f"import time; time.sleep(6){RESPAWNS}", "{host}", "{port}", 0]
    service = Service({"app": respawning(12, asks), "late": late})
    assert run(service, Idle, cluster="sim", seed=1, faults=[], time_limit=0.1).valid


BUSY = """
import sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        began = time.monotonic()
        for _ in range(100):
            time.sleep(0.01)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%f" % (time.monotonic() - began))

ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Page).serve_forever()
"""


class Timed(Scenario):
    @set_up_client
    def is_prompt(self, node):
        assert self.seconds(node) < 1.05

    @operation(reads=True)
    def seconds(self, node):
        with urlopen(node.url) as response:
            return float(response.read())


def test_set_up_is_not_preempted():
    """Preemption makes a request with many statements time out, which would fail the whole run."""
    service = Service([sys.executable, "-c", BUSY, "{host}", "{port}"], nodes=1)
    result = run(service, Timed, cluster="sim", seed=1, faults=[], time_limit=4, world={"lag": 20})
    assert result.valid, result.text
    assert max(op.value["result"] for op in result.history if op.type == "ok") > 1.05
