"""A search passes only if its runs together have checked every operation and every fault."""

import time

import pytest

from stormcellar import Refused, Scenario, invariant, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
SEARCH = {"cluster": "sim", "seed": 1, "runs": 3, "jobs": 1, "time_limit": 1, "rate": 30}


class Works(Scenario):
    @operation
    def create(self):
        return 1

    @invariant
    def anything(self):
        pass


class NeverPays(Works):
    @operation(order="create")
    def pay(self, order):
        raise Refused("no card")


class HardlyPays(Works):
    @operation(weight=1e-9)
    def pay(self):
        pass


class Blind(Works):
    """Nothing would notice what a crash has lost."""

    anything = None


class NeverWorks(Works):
    def create(self):
        raise ConnectionResetError("wrong port")


def of_search(result):
    return next(part for part in result.verdict.parts if part.checker == "search")


def test_complete_search_is_valid():
    result = run(Works, **SEARCH)
    assert result, result.text
    assert of_search(result).details["operations"].keys() == {"create"}
    assert any(note.startswith("create: ") for note in result.notes)
    assert any("before it had tried" in note and "disk" in note for note in result.notes)


@pytest.mark.parametrize(("kind", "reason"), [(NeverPays, "no card"), (HardlyPays, "never chosen")])
def test_idle_operation_is_vacuous(kind, reason):
    result = run(kind, **SEARCH)
    assert (result.status, of_search(result).details["never_worked"]) == ("vacuous", ["pay"])
    assert reason in repr(result)


def test_single_run_names_idle_operation():
    result = run(HardlyPays, cluster="sim", seed=1, time_limit=0.2, faults=[])
    assert "never chose pay" in result.notes[-1]


def test_unchecked_fault_is_vacuous():
    result = run(Blind, **SEARCH)
    assert result.runs["valid"]
    assert (result.status, of_search(result).details["unchecked_faults"][-1]) == ("vacuous", "power")


def test_hopeless_search_stops_early():
    result = run(NeverWorks, **SEARCH | {"runs": 50})
    assert (result.status, result.runs.total()) == ("vacuous", 4)
    assert "wrong port" in of_search(result).summary


class StartsSlowly(Works):
    """The first run with a crash is too short for it."""

    def __init__(self):
        self.since = time.monotonic()

    def create(self):
        if time.monotonic() - self.since < 1.5:
            raise Refused("starting")


def test_short_run_is_repeated_longer():
    result = run(StartsSlowly, cluster="sim", seed=1, runs=3, jobs=1, concurrency=2)
    assert result, result.text
    assert result.runs.total() > 3


class TrustsClock(Works):
    def __init__(self):
        self.offset = time.time() - time.monotonic()

    def anything(self):
        assert abs(time.time() - time.monotonic() - self.offset) < 0.001


def test_clock_failure_names_remedy():
    result = run(TrustsClock, cluster="sim", seed=1, time_limit=1, rate=30, faults=["clock"], shrink=3)
    assert result.status == "invalid"
    assert 'skip_faults=["clock", "strobe", "drift"]' in result.text
