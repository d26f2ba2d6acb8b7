"""Aimed stops of threads, on objects whose races need one exact line."""

import threading
from contextlib import nullcontext
from importlib import import_module

import pytest

from stormcellar import Scenario, invariant, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


class Batches(Scenario):
    """A timer swaps the batch, so an item that is added to the old one is lost."""

    new_lock = staticmethod(nullcontext)

    def __init__(self):
        self.batch, self.sent, self.lock = [], [], self.new_lock()
        timer = threading.Timer(30, self.flush)
        timer.daemon = True
        timer.start()

    def flush(self):
        with self.lock:
            self.sent, self.batch = list(self.batch), []

    @operation
    def add(self, id):
        with self.lock:
            batch = self.batch
            batch.append(id)

    @invariant
    def nothing_is_lost(self, history):
        with self.lock:
            assert {added.id for added in history.ok("add")} <= {*self.sent, *self.batch}


class LockedBatches(Batches):
    new_lock = staticmethod(lambda: threading.Lock())  # the simulator replaces the class


@pytest.fixture(autouse=True)
def only_aimed_tries(monkeypatch):
    monkeypatch.setattr(
        import_module("stormcellar.harness.api.run"), "has_random_runs", lambda workload: False
    )


def searched(scenario):
    options = {"faults": [], "time_limit": 0.1, "shrink": False, "keep_going": False, "jobs": 1}
    return run(scenario, cluster="sim", seed=1, runs=40, **options)


def test_race_with_timer_is_found():
    result = searched(Batches)
    assert result.status == "invalid"
    assert "nothing_is_lost" in result.text
    assert any(note.startswith("aimed try") for note in result.notes)


def test_lock_passes_every_stop():
    result = searched(LockedBatches)
    assert result.valid, result.text
    assert any("3 of 3 lines where threads share a variable" in note for note in result.notes), result.notes
