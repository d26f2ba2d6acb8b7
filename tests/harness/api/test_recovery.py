"""A service that has stopped working, or that reports errors of its own, is not simply valid."""

import asyncio
import os
import sqlite3
import threading
import time
from pathlib import Path

import pytest

from stormcellar import Refused, Scenario, always, operation, run
from tests.support.command import call_harness

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
SHORT = {"cluster": "sim", "seed": 1, "time_limit": 2, "rate": 30, "model": "register", "recovery_limit": 5}
COUNTED = {"time_limit": 0.1, "min_operations": 60}
"""As many operations as `SHORT` makes in the simulator, however busy the machine is."""


class Files:
    def __init__(self, data):
        self.data = Path(data)
        self.is_restarted = (self.data / "running").exists()
        (self.data / "running").touch()
        self.began = time.monotonic()

    def read(self, key):
        return int((self.data / key).read_text()) if (self.data / key).exists() else None

    def write(self, key, value):
        self.before_write(value)
        (self.data / f"{value}.new").write_text(str(value))
        os.replace(self.data / f"{value}.new", self.data / key)

    def before_write(self, value):
        pass


class Stuck(Files):
    def before_write(self, value):
        if self.is_restarted:
            threading.Event().wait()


class Slow(Files):
    def before_write(self, value):
        if self.is_restarted and time.monotonic() < self.began + 3:
            raise BlockingIOError


class SoldOut(Files):
    def before_write(self, value):
        if self.is_restarted:
            raise Refused("sold out")


def part(result, checker):
    return next(each for each in result.verdict.parts if each.checker == checker)


def test_stuck_write_is_invalid():
    result = run(Stuck, faults="kill", **SHORT)
    assert str(result.cause) == "recovery: stuck", result.text
    (stuck,) = part(result, "recovery").details["stuck"]
    assert (stuck["f"], stuck["node"]) == ("write", "n1")
    assert stuck["after"].startswith("the kill of n1")
    assert any("threads are waiting in before_write (" in note for note in result.notes)


@pytest.mark.parametrize(
    ("kind", "limit", "status"), [(Slow, 5, "valid"), (Slow, 1, "invalid"), (SoldOut, 5, "valid")]
)
def test_time_to_recover(kind, limit, status):
    result = run(kind, faults="kill", **SHORT | {"recovery_limit": limit})
    assert result.status == status, result.text


class Leak(Scenario):
    """Needs no fault: its only connection is never given back after a while."""

    def __init__(self):
        self.pool, self.uses = asyncio.Semaphore(), 0

    @operation(reads=True)
    async def fetch(self):
        await self.pool.acquire()
        self.uses += 1
        if self.uses != 3:
            self.pool.release()


@pytest.mark.usefixtures("load_is_no_excuse")
def test_real_node_shows_tasks(monkeypatch):
    monkeypatch.setattr(
        "stormcellar.harness.definitions.scenario.workload.ScenarioWorkload.final_generator", lambda *_: None
    )
    until_leaked = {"time_limit": 0.1, "min_operations": 4, "concurrency": 1}
    result = run(Leak, faults=[], recovery_limit=0.5, op_timeout=3, seed=1, **until_leaked)
    assert part(result, "recovery").status.value == "invalid", result.text
    assert any("waiting in fetch (" in note for note in result.notes), result.text


class Asserting(Files):
    def before_write(self, value):
        assert value % 4, "the index disagrees"


class Stating(Files):
    def before_write(self, value):
        always(value % 4, "the index agrees")


class Dying(Files):
    def __init__(self, data):
        super().__init__(data)
        threading.Thread(target=lambda: {}["missing"]).start()


class WithoutTable(Files):
    def __init__(self, data):
        super().__init__(data)
        threading.Thread(target=lambda: sqlite3.connect(":memory:").execute("SELECT * FROM t")).start()


@pytest.mark.parametrize(
    ("kind", "options", "cause"),
    [
        (Asserting, {}, "node-errors: AssertionError"),
        (Asserting, {"allow_errors": "AssertionError"}, "None"),
        (Stating, {}, "node-errors: the index agrees"),
        (Stating, {"cluster": "local", "op_timeout": 10, **COUNTED}, "node-errors: the index agrees"),
        (Dying, {"forbid_errors": ["all"]}, "node-errors: KeyError"),
        (WithoutTable, {"forbid_errors": ["all"]}, "node-errors: sqlite3.OperationalError"),
    ],
)
def test_errors_in_logs(kind, options, cause):
    assert str(run(kind, faults=[], **SHORT | options).cause) == cause


class LeavingThread(Files):
    def __init__(self, data):
        threading.Thread(target=threading.Event().wait).start()
        raise OSError("no room")


def test_failed_setup_exits_despite_threads():
    assert run(LeavingThread, faults=[], **SHORT).failures == ("n1 ended with status 1: OSError: no room",)


class Closing(Scenario):
    is_closed = False

    async def __aenter__(self):
        pass

    async def __aexit__(self, *error):
        self.is_closed = True
        await asyncio.sleep(0.2)

    @operation(reads=True)
    async def wait(self):
        assert not self.is_closed
        await asyncio.sleep(0.3)

    @operation(reads=True)
    def look(self):
        assert not self.is_closed


def test_stopping_node_takes_no_calls():
    options = SHORT | {"model": None, "fault_interval": 1, "time_limit": 4, "concurrency": 20}
    result = run(Closing, faults="restart:graceful", forbid_errors=["CancelledError"], **options)
    assert result.valid, result.text
    errors = {op.error for op in result.history}
    assert {"the node was stopping (CancelledError)", "declined: the node is stopping"} <= errors


def test_dead_thread_is_named():
    result = run(Dying, faults="kill", **SHORT)
    assert result.valid, result.text
    assert "KeyError ended a thread" in result.summary
    assert any("first before any fault" in note for note in result.notes), result.notes


def test_analysis_reads_quiet_phase(tmp_path):
    first = run(seed=1, time_limit=2, faults="kill")
    assert "quiet phase" in part(first, "recovery").summary
    call_harness(tmp_path, "analyze", str(first.path))
    assert part(first, "recovery").summary in (first.path / "results.json").read_text()
