"""Runs of services in the simulator: each broken one is found, and each correct one is valid."""

from pathlib import Path

import pytest

from stormcellar.harness.core.plan.plan import SETTINGS
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import run_plan

pytestmark = pytest.mark.real

SERVICES = "tests.support.programs"


def run(
    faults: str, *settings: str, system: str = "Registers", nodes: int = 1, seed: int = 1, seconds: float = 1
) -> RunSummary:
    """A simulated run in the present directory."""
    given = {
        "cluster": "sim",
        "system": f"{SERVICES}:{system}",
        "set": settings,
        "faults": SETTINGS["faults"].parse(faults),
        "nodes": SETTINGS["nodes"].parse(str(nodes)),
        "seed": seed,
        "rate": 50.0,
        "concurrency": 5,
        "time_limit_s": seconds,
        "fault_interval_s": 1.0,
    }
    plan = complete(given, ("harness", "run"))
    pieces = catalog.assemble(plan)
    run_dir, _ = start_run_dir(plan, "register")
    return run_plan(plan, pieces, run_dir)


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("faults", "keeps", "status"),
    [
        ("kill", "memory", "invalid"),
        ("kill", "file", "valid"),
        ("kill", "unsynced-sqlite", "valid"),
        ("power", "file", "invalid"),
        ("power", "synced-file", "valid"),
        ("power", "unsynced-sqlite", "invalid"),
        ("power", "sqlite", "valid"),
        ("disk", "sqlite", "valid"),
        ("pause,clock,strobe,drift,restart", "file", "valid"),
    ],
)
def test_data_on_disk(faults: str, keeps: str, status: str) -> None:
    assert run(faults, f"keeps={keeps}").status == status


def test_stale_cache() -> None:
    assert run("none", "keeps=cache", nodes=3, seed=3, seconds=2).status == "invalid"
    assert run("partition,clients,packets", "keeps=memory", nodes=3).status == "valid"


def test_same_history_for_same_seed() -> None:
    faults = "partition,kill,pause"
    runs = [run(faults, "keeps=file", nodes=3, seed=seed) for seed in (1, 1, 2)]
    first, second, other = (each.digest for each in runs)
    assert first == second != other


def test_node_that_ends_by_itself() -> None:
    summary = run("none", "keeps=file", "program=missing")
    assert summary.status == "failed"
    assert "missing.py" in summary.failures[0]
    assert RunDir(summary.run_dir).nodes.joinpath("n1.log").exists()


def test_node_that_cannot_start_after_fault(tmp_path: Path) -> None:
    summary = run("restart", "keeps=file", "program=fragile")
    assert summary.status == "invalid"
    assert summary.stayed_down.keys() == {"n1"}


def test_all_parts_of_description() -> None:
    """Two programs, datagrams, asyncio clients, first data, settings and roles."""
    summary = run("kill:primary,restart", system="Parts", seed=4, seconds=0.5)
    assert summary.status == "valid"
    (kill,) = [entry for entry in summary.entries if entry.fault == "kill"]
    assert kill.value["nodes"] == ["n1"]
