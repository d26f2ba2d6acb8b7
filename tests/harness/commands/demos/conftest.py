"""Simulated runs of the demos, which all tests share, also those of other processes."""

from __future__ import annotations

import fcntl
import os
import pickle
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import TypeVar

import pytest

from stormcellar.harness.commands.demos import events, metrics, sharding
from stormcellar.harness.commands.demos.base import Conditions, Shown
from tests.harness.commands.demos.demo_runs import DEMOS, PARTS, SEED, Recorded

T = TypeVar("T")


@pytest.fixture(scope="session")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder of this test session."""
    folder = tmp_path_factory.getbasetemp()
    return folder.parent if "PYTEST_XDIST_WORKER" in os.environ else folder


@pytest.fixture(scope="session")
def recorded(shared: Path) -> Callable[[str], Recorded]:
    """Returns the rows and runs of a demo."""

    @cache
    def record(name: str) -> Recorded:
        place = shared / f"demo-{name}"

        def run() -> Recorded:
            with pytest.MonkeyPatch.context() as patch:
                patch.chdir(place)
                return Recorded(name, place, DEMOS[name].rows(Conditions(SEED), PARTS[name]))

        return once(place, run)

    return record


@pytest.fixture(scope="session")
def shown_sharding(shared: Path) -> Shown:
    return once(shared / "demo-sharding", lambda: sharding.run(Conditions(SEED)))


@pytest.fixture(scope="session")
def shown_events(shared: Path) -> Shown:
    return once(shared / "demo-events", lambda: events.run(Conditions(SEED)))


@pytest.fixture(scope="session")
def shown_metrics(shared: Path) -> Shown:
    place = shared / "demo-metrics"

    def run() -> Shown:
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(place)
            return metrics.run(Conditions(SEED))

    return once(place, run)


def once(place: Path, make: Callable[[], T]) -> T:
    """The result of `make`, which only the first process calls. `place`: a folder for it."""
    place.mkdir(exist_ok=True)
    result = place / "result.pickle"
    with (place / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not result.exists():
            result.write_bytes(pickle.dumps(make()))
        return pickle.loads(result.read_bytes())
