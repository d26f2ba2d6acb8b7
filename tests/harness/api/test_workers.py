"""Servers with several worker processes, and the fault that kills one of them."""

import json
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar import Service, run
from stormcellar.harness.cluster.workers import starts_workers

SHORT = {"seed": 1, "time_limit": 2, "rate": 40, "model": "counter", "recovery_limit": 5, "shrink": False}
PROGRAMS = Path(__file__).parents[2] / "support/programs"
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers", "2", "--bind", "{address}"]
UVICORN = [sys.executable, "-m", "uvicorn", "--workers", "2", "--host", "{host}", "--port", "{port}"]
SERVERS = {
    "sync": [*GUNICORN, "forking:wsgi"],
    "threads": [*GUNICORN, "--threads", "2", "--preload", "forking:wsgi"],
    "uvicorn worker": [*GUNICORN, "-k", "uvicorn.workers.UvicornWorker", "forking:asgi"],
    "uvicorn": [*UVICORN, "forking:asgi"],
}
IMPORTS = "import os, forking; from wsgiref.simple_server import make_server"
SERVE = "make_server('{host}', {port}, forking.wsgi).serve_forever()"
PLACES = ["sim", pytest.param("local", marks=pytest.mark.slow)]
real = [pytest.mark.real, pytest.mark.needs("linux")]


def get(url):
    with urlopen(url, timeout=1) as response:
        return int(response.read())


OPERATIONS = {
    "read": lambda node, key: get(f"{node.url}/{key}"),
    "add": lambda node, key, amount: get(f"{node.url}/{key}/{amount}"),
}


def counter(command, bug="", **options):
    env = {"BUG": bug, "DATA": "{data}", "PYTHONPATH": str(PROGRAMS)}
    return run(Service(command, nodes=1, env=env), OPERATIONS, **SHORT | options)


def evidence(result):
    return " ".join(entry["evidence"] for entry in json.loads((result.path / "faults.json").read_text()))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("/venv/bin/gunicorn shop:app", True),
        (["python", "-m", "celery", "-A", "shop", "worker"], True),
        ("celery -A shop worker --pool solo", False),
        ("celery -A shop beat", False),
        ("rq worker high low", True),
        ("uvicorn shop:app --workers=12", True),
        ("uvicorn shop:app --workers 1", False),
        ("python gunicorn_like.py --workers 4", False),
    ],
)
def test_command_lines_with_workers(command, expected):
    assert starts_workers(command) == expected


class TestServers:
    pytestmark = real

    @pytest.mark.slow
    @pytest.mark.parametrize(
        "server",
        [
            "threads",
            "uvicorn",
            "sync",
            "uvicorn worker",
        ],
    )
    def test_correct_service_survives(self, server):
        faults = ["worker", "kill", "pause", "power", "restart:graceful"]
        result = counter(
            SERVERS[server], cluster="sim", faults=faults, rate=10, time_limit=4, check_determinism=True
        )
        assert result.valid, result

    def test_workers_share_no_memory(self):
        assert counter(SERVERS["sync"], "lock", cluster="sim", faults=[]).status == "invalid"

    @pytest.mark.parametrize("place", PLACES)
    def test_parent_replaces_the_worker(self, place, tmp_path, monkeypatch):
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
        (users_socket := tmp_path / "gunicorn.ctl").write_text("of another gunicorn")
        result = counter(SERVERS["sync"], cluster=place, faults=["worker"])
        assert result.valid, result
        assert "one of 2)" in evidence(result)
        assert "n1 has 2 of 2 workers" in evidence(result)
        assert users_socket.read_text() == "of another gunicorn"
        assert "Control server error" not in (result.path / "nodes/n1.log").read_text()

    def test_dead_worker_leaves_half(self):
        assert counter(SERVERS["sync"], "halves", cluster="sim", faults=[]).valid
        result = counter(SERVERS["sync"], "halves", cluster="sim", faults=["worker"], fault_interval=0.2)
        assert result.status == "invalid"

    @pytest.mark.parametrize("place", PLACES)
    def test_parent_may_exit_instead(self, place):
        code = f"{IMPORTS}; os.wait() if os.fork() else {SERVE}"
        result = counter([sys.executable, "-c", code], cluster=place, faults=["worker"])
        assert result.valid, result
        assert "n1 exited after losing its worker" in evidence(result)

    def test_no_workers_is_vacuous(self):
        result = counter(
            [sys.executable, "-c", f"{IMPORTS}; {SERVE}"], cluster="sim", faults=["worker"], rate=5
        )
        assert result.status == "vacuous"
        assert "only if a program has child processes" in str(result)
