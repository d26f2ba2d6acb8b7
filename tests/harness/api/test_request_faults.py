"""Each fault of single requests rejects a service that is not prepared for it, and accepts one that is."""

import asyncio
import json
import socket
import sys
from collections import Counter
from pathlib import Path

import pytest

from stormcellar import InvalidInput, Service, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
SHORT = {"seed": 1, "time_limit": 1, "rate": 60, "model": "counter", "recovery_limit": 3}
PLACES = ["sim", pytest.param("local", marks=pytest.mark.slow)]
PLACED = {"sim": SHORT | {"cluster": "sim"}, "local": SHORT | {"cluster": "local", "time_limit": 4}}
"""A real run is longer, so that the fault strikes dozens of requests."""
UNTIL_VIOLATION = {"stop_on_violation": True, "time_limit": 120, "fault_interval": 1}
SERVER = Path(__file__).parents[2] / "support/programs/tally.py"


def options_for(cluster, status):
    """A real run of a broken service lasts until the bug has shown, however busy the machine is."""
    if (cluster, status) == ("local", "invalid"):
        return PLACED[cluster] | UNTIL_VIOLATION
    return PLACED[cluster]


def tally(*options):
    return [sys.executable, SERVER, "{host}", "{port}", *options]


def ask(address, *words, timeout_s=None):
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, port), timeout_s) as there:
        there.sendall(json.dumps(words).encode() + b"\n")
        if not (line := there.makefile().readline()):
            raise ConnectionError("closed without a response")
        return json.loads(line)


class Retrying:
    """An application that repeats a request to its database."""

    timeout_s = 0.2

    def __init__(self, db):
        self.db = db

    def id_of(self, key):
        return None

    def read(self, key):
        return ask(self.db, "read", key)

    def add(self, key, amount):
        id = self.id_of(key)
        try:
            ask(self.db, "add", key, amount, id, timeout_s=self.timeout_s)
        except OSError:
            ask(self.db, "add", key, amount, id, timeout_s=self.timeout_s)


class Patient(Retrying):
    """Repeats a request only after an error, so a slow machine cannot make it add twice."""

    timeout_s = None


class Idempotent(Retrying):
    ids = iter(range(10**9))

    def id_of(self, key):
        return next(self.ids)


@pytest.mark.parametrize("cluster", PLACES)
@pytest.mark.parametrize(
    ("app", "fault", "status"),
    [
        (Retrying, "reset:response=0.3@db", "invalid"),
        (Retrying, "slow:response=300/0.3@db", "invalid"),
        (Retrying, "slow:request=300/0.3@db", "invalid"),
        (Patient, "reset:request=0.3@db", "valid"),
        (Idempotent, "reset:response=0.3@db", "valid"),
        (Idempotent, "slow:request=300/0.3@db", "valid"),
    ],
)
def test_retry_between_nodes(cluster, app, fault, status):
    result = run(Service({"app": app, "db": tally()}), faults=[fault], **options_for(cluster, status))
    assert result.status == status, result.text
    assert "between app and db" in (result.path / "faults.json").read_text()


CLIENT = {
    "read": lambda node, key: ask(node.address, "read", key),
    "add": lambda node, key, amount: ask(node.address, "add", key, amount, None),
}


@pytest.mark.parametrize("cluster", PLACES)
@pytest.mark.parametrize(("handlers", "status"), [("cancelled", "invalid"), ("shielded", "valid")])
def test_client_leaves(cluster, handlers, status):
    service = Service(tally(handlers), nodes=1)
    result = run(service, CLIENT, faults=["disconnect:all=0.5"], **options_for(cluster, status))
    assert result.status == status, result.text


def test_slow_single_node():
    service = Service(tally(), nodes=1)
    result = run(service, CLIENT, faults=["slow:response=2500"], cluster="sim", op_timeout=1, **SHORT)
    assert result.valid, result.text
    assert any("no answer" in str(op.error) for op in result.history)


class KeepsLock:
    def __init__(self):
        self.sums, self.lock = Counter(), asyncio.Lock()

    async def read(self, key):
        return self.sums[key]

    async def add(self, key, amount):
        await self.lock.acquire()
        await asyncio.sleep(0.001)
        self.sums[key] += amount
        self.lock.release()


class ReleasesLock(KeepsLock):
    async def add(self, key, amount):
        async with self.lock:
            await asyncio.sleep(0.001)
            self.sums[key] += amount


@pytest.mark.parametrize("cluster", PLACES)
@pytest.mark.parametrize(("kind", "status"), [(KeepsLock, "invalid"), (ReleasesLock, "valid")])
@pytest.mark.usefixtures("load_is_no_excuse")
def test_cancelled_object(cluster, kind, status):
    result = run(kind, faults=["cancel:all=1"], cluster=cluster, **SHORT)
    assert result.status == status, result.text
    assert any(str(op.error).startswith("cancelled at test_request_faults.py:") for op in result.history)


def test_cancel_without_functions_refused():
    with pytest.raises(InvalidInput, match="disconnect"):
        run("store", cluster="local", faults=["cancel"])
