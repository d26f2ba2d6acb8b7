"""Supervised workers that exit: at every start, or because of a fault."""

import sys

import pytest

from stormcellar import Scenario, Service, SQLite, journey, operation, run
from stormcellar.harness.core.runner.crash_loops import exits_in

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
on_both = pytest.mark.parametrize("cluster", ["sim", pytest.param("local", marks=pytest.mark.slow)])

FRAGILE = """
import socket, sys, time
host, port = sys.argv[1].split(":")
while True:
    socket.create_connection((host, int(port))).close()
    time.sleep(0.02)
"""


class Inbox(Scenario):
    @operation(reads=True)
    def look(self): ...


def look_around(node): ...


def run_with(code: str, cluster: str = "sim", **options):
    worker = [sys.executable, "-c", code, "{app}"]
    service = Service({"app": Inbox, "worker": worker}, supervised=["worker"])
    return run(service, cluster=cluster, **{"seed": 1, "faults": [], "time_limit": 0.1, "rate": 20} | options)


@on_both
def test_worker_that_never_starts(cluster):
    result = run_with("import not_installed", cluster)
    (failure,) = result.failures
    assert failure.startswith("the supervised node worker exits at every start, with status 1")
    assert failure.endswith("its log ends with: ModuleNotFoundError: No module named 'not_installed'")


@pytest.mark.parametrize("code", ["pass", "import time; time.sleep(6); exit(3)"])
def test_silent_exits_fail_too(code):
    (failure,) = run_with(code, time_limit=7, rate=2).failures
    assert failure.endswith("it writes nothing")


@on_both
def test_exit_after_a_fault_passes(cluster):
    result = run_with(FRAGILE, cluster, faults=["restart:graceful@app"], time_limit=2)
    assert "the program exited with status 1" in (result.path / "nodes/worker.log").read_text()
    assert result.valid, result.text


def test_failed_start_shows_the_log():
    service = Service([sys.executable, "-c", "exit('no settings')", "{port}"], nodes=1, supervised=["n1"])
    assert run(service, Inbox, cluster="sim", seed=1, faults=[]).failures[-1].endswith("no settings")


def test_journey_ends_at_third_exit():
    app = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
    nodes = {"app": app, "worker": [sys.executable, "-c", "import not_installed"], "db": SQLite()}
    result = run(Service(nodes, supervised=["worker"]), journey(look_around), cluster="sim", seed=1)
    (failure,) = result.failures
    assert failure.endswith("No module named 'not_installed'")
    assert len(exits_in(result.path / "nodes/worker.log")) == 3
