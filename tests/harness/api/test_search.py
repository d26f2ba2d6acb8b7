"""What a search of a service finds with its defaults, and that its shortcuts change no history."""

import asyncio
import os
import random
import sys
import threading
import time
import uuid
from itertools import count
from pathlib import Path

import pytest

from stormcellar import Scenario, operation, run
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
SIM = {"cluster": "sim", "seed": 1}


class Log:
    def __init__(self, data):
        self.path = Path(data, "log")
        self.fd = os.open(self.path, os.O_CREAT | os.O_APPEND | os.O_WRONLY)

    async def read(self, key):
        lines = [line.split() for line in self.path.read_text().splitlines(keepends=True)]
        return sum(int(line[1]) for line in lines if line[0] == key and line[-1] == ".")

    async def add(self, key, amount):
        os.write(self.fd, f"\n{key} {amount} .".encode().ljust(64)[1:] + b"\n")


class ExitsWhenFull(Log):
    async def add(self, key, amount):
        size = self.path.stat().st_size
        try:
            await super().add(key, amount)
            assert self.path.stat().st_size == size + 64
        except (OSError, AssertionError):
            os.ftruncate(self.fd, self.kept(size))
            sys.exit("no room")

    def kept(self, size):
        return size


class LosesDataWhenFull(ExitsWhenFull):
    def kept(self, size):
        return 0


def test_missing_sync_is_found_early():
    result = run(Log, model="counter", runs=4, shrink=False, **SIM)
    assert (result.status, result.plan.faults) == ("invalid", ("power",))


@pytest.mark.parametrize(("kind", "status"), [(ExitsWhenFull, "valid"), (LosesDataWhenFull, "invalid")])
def test_exit_on_full_disk(kind, status):
    result = run(kind, model="counter", faults=["disk:full"], time_limit=2, rate=30, **SIM)
    assert result.status == status, result.text
    assert "had exited: n1" in result.ledger[0].evidence


class Failing(Scenario):
    @operation
    def ask(self):
        assert not self


def test_run_stops_at_violation():
    result = run(Failing, runs=2, time_limit=30, faults=[], shrink=False, **SIM)
    assert result.status == "invalid"
    assert result.history[-1].time < 10e9


class Rare(Scenario):
    def __init__(self):
        self.numbers = count()

    @operation(reads=True)
    def ask(self):
        if next(self.numbers) == 2:
            self.fail()

    def fail(self):
        raise KeyError("lost")


class RareInThread(Rare):
    def fail(self):
        threading.Thread(target=super().fail).start()


class RareTimeout(Rare):
    def fail(self):
        threading.Thread(target=self.time_out).start()
        self.time_out()

    def time_out(self):
        raise TimeoutError


RARE = {"runs": 3, "faults": [], "time_limit": 2, "rate": 20, "shrink": False, **SIM}


@pytest.mark.parametrize(("kind", "effect"), [(Rare, "the operation ask"), (RareInThread, "a thread")])
def test_search_reports_tolerated_exceptions(kind, effect):
    result = run(kind, **RARE)
    assert result.valid, result.text
    found, advice = [note for note in result.notes if "KeyError" in note][-2:]
    assert f"in 2 runs of the search, KeyError ended {effect}: 'lost' (" in found
    assert advice.endswith('forbid_errors=["KeyError"]')
    assert run(kind, forbid_errors=["KeyError"], **RARE).status == "invalid"


def test_search_tolerates_timeouts_quietly():
    assert not [note for note in run(RareTimeout, **RARE).notes if "of the search" in note]


class Chatty(Scenario):
    @operation(reads=True)
    async def look(self):
        tasks = {asyncio.create_task(asyncio.sleep(0.001, number)) for number in range(5)}
        return [time.time(), random.random(), uuid.uuid4().hex, sorted([await task for task in tasks])]


def test_kept_server_changes_no_history():
    options = {"faults": ["kill"], "time_limit": 1, "rate": 20, "cluster": "sim"}
    alone = run(Chatty, seed=2, **options)
    with warm_starts():
        run(Chatty, seed=1, **options)
        assert run(Chatty, seed=2, **options).history == alone.history
