"""The examples of the gallery, on real clusters: of two runs that differ in one setting, the first is invalid
and the second valid."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.formats import read_history
from stormcellar.harness.commands.demos.systems import run_pairs
from stormcellar.harness.definitions.database import lookup
from tests.support.command import call_harness, part, result_of

IN_CI = ("etcd", "postgresql", "pysyncobj", "redis")
"""Small ones, which CI installs."""
RATE = 50
COUNTED = ("--faults", "none", "--time-limit", "1", "--min-operations", "300", "--json")
SECONDS = {
    "etcd-reads": 10,
    "etcd-locks": 6,
    "postgresql-updates": 2,
    "postgresql-skew": 2,
    "postgresql-standby": 5,
    "pysyncobj-journal": 7,
    "redis-failover": 14,
    "redis-power": 8,
    "redis-versus-store": 14,
}
"""Until the first fault has shown and is over; the examples themselves run longer, to be sure."""
WATCHED = ("etcd-reads", "postgresql-standby")
"""Their workload can be checked during the run, which therefore ends at the first violation."""


def examples() -> Iterator[Any]:
    for name in lookup.names():
        kind: Any = lookup.find(name).kind
        libraries = [f"pip install {library}" for library in getattr(kind, "libraries", ())]
        marks = [pytest.mark.needs("root", *getattr(kind, "programs", ()), *libraries)]
        marks += [] if name in IN_CI else [pytest.mark.optional]
        for example in lookup.outline(name).examples:
            yield pytest.param(f"{name}-{example}", marks=marks)


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("example", list(examples()))
def test_examples_differ_in_verdict(example: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Always with the same operations and faults, and at a low rate unless the example has its own."""
    monkeypatch.chdir(tmp_path)
    system, _, name = example.partition("-")
    kind: Any = lookup.find(system).kind
    given = {"rate": kind.examples[name].run.get("rate", RATE), "seed": 1}
    if example in WATCHED:
        given["stop_on_violation"] = True
    if example in SECONDS:
        given["time_limit_s"] = SECONDS[example]
    for _ in range(3):
        (pair,) = run_pairs(example, given, (), print)
        broken, safe = (run["status"] for run in pair["runs"])
        assert safe == "valid", pair
        if broken == "invalid":
            return
        given["time_limit_s"] = 2 * given.get("time_limit_s", 60)  # databases are slower on busy machines
    pytest.fail(f"nothing was found: {pair}")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(
    "name",
    [
        pytest.param("postgresql", marks=pytest.mark.needs("root", "pg_ctlcluster", "pip install psycopg")),
        pytest.param("etcd", marks=pytest.mark.needs("root", "etcd")),
    ],
)
def test_database_tells_commit_order(name: str, tmp_path: Path) -> None:
    options = ["--workload", "rw-register", "--nodes", "1", *COUNTED]
    run = result_of(call_harness(tmp_path, "run", "--system", name, *options))
    assert part(run, "isolation")["status"] == "valid"
    history = read_history(tmp_path / "runs/latest")
    last = [(op.value[-1][0], op.position) for op in history if op.type == "ok"]
    assert all(place and place[-1] for verb, place in last if verb == "w")
    assert any(place and place[-1] for verb, place in last if verb == "r")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.needs("root", "pg_ctlcluster", "pip install psycopg")
def test_streams_of_postgresql(tmp_path: Path) -> None:
    options = ["--workload", "stream", "--nodes", "1", *COUNTED]
    run = result_of(call_harness(tmp_path, "run", "--system", "postgresql", *options))
    assert part(run, "streams")["status"] == "valid"
