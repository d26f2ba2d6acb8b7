"""Pairs of runs of a real database, with runs that are made up."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

import stormcellar.systems
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.commands.demos import systems
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.definitions.database import requirements
from stormcellar.harness.one_run.analysis.summary import RunSummary

GALLERY = Path(__file__).parents[3] / "support/gallery"
ALL_VALID = 9
"""With this seed no violation is found."""


@pytest.fixture
def plans(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Plan]:
    """The plans that were run. Level `any` is found invalid."""
    ran: list[Plan] = []

    def run(plan: Plan, pieces: Any, run_dir: RunDir, notes: Any) -> RunSummary:
        ran.append(plan)
        status = Status.INVALID if plan.level == "any" and plan.seed != ALL_VALID else Status.VALID
        verdict = Verdict("set", status, "3 of 90 elements are missing")
        return RunSummary(plan, [], verdict, [], "", run_dir.path)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(stormcellar.systems, "__path__", [str(GALLERY)])
    monkeypatch.setattr(requirements, "missing_programs", lambda kind: ())
    monkeypatch.setattr(systems.catalog, "assemble", lambda plan: plan.validate())
    monkeypatch.setattr(systems, "run_plan", run)
    return ran


def test_pair_differs_in_one_setting(plans: list[Plan], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["demo", "shop-reads", "--json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert [run["status"] for run in shown["examples"][0]["runs"]] == ["invalid", "valid"]
    first, second = plans
    assert (first.level, first.set) == ("any", ("sync=always", "wait=0"))
    assert (second.level, second.set) == ("linearizable", ("sync=always",))
    assert (first.seed, first.nodes, first.faults) == (second.seed, second.nodes, ())


@pytest.mark.parametrize("name", ["shop", "shop-reads", "systems"])
def test_demo_shows_outcome(name: str, plans: list[Plan], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["demo", name, "--seed", "1"]) == 0
    out = capsys.readouterr().out
    assert "3 of 90 elements are missing" in out
    assert out.count("harness run --level any --system shop") == (name != "systems")


def test_outcome_other_than_declared(plans: list[Plan], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["demo", "shop", "--seed", str(ALL_VALID)]) == 1
    assert "with --level any --set wait=0 it should be invalid" in capsys.readouterr().out
