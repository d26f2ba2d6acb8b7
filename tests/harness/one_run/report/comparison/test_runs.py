"""Comparisons of recorded runs."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.commands import compare
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.recorded_plan import save
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import RunSummary, as_json
from stormcellar.harness.one_run.report.comparison import runs, words
from tests.harness.one_run.report.comparison.test_significance import some_run
from tests.support.sample_run import ENTRIES, WRONG_HISTORY, history, valid_verdict


def recorded(path: Path, plan: Plan, events: list[Op], verdict: Verdict | None) -> RunDir:
    path.mkdir(parents=True)
    run = RunDir(path)
    save(plan, run.plan)
    run.history.write_bytes(b"".join(msgspec.json.encode(op) + b"\n" for op in events))
    if verdict is not None:
        run.write_results(as_json(RunSummary(plan, events, verdict, ENTRIES, "", path)))
    return run


def two(folder: Path) -> tuple[RunDir, RunDir]:
    wrong = Verdict("run", Status.INVALID, "no", parts=(Verdict("linearizable", Status.INVALID, "no"),))
    return (
        recorded(folder / "a", Plan(seed=1), history(10, 100), valid_verdict()),
        recorded(folder / "b", Plan(seed=1, level="one"), history(10, 50), wrong),
    )


def test_compare_reads_both_runs(tmp_path: Path) -> None:
    found = runs.compare(*two(tmp_path))
    assert (found.a.status, found.b.status) == ("valid", "invalid")
    assert found.a.checkers["linearizable"] == "valid"
    assert found.b.checkers == {"linearizable": "invalid"}
    assert found.a.operations["all"].total == 1000
    assert found.b.operations["all"].total == 500
    assert found.a.operations["read"].ok == 500
    assert found.a.operations["read"].rate == pytest.approx(500 / found.a.duration_s)
    assert 1 < found.a.operations["read"].latencies_ms["p50_ms"] < 20  # type: ignore[operator]
    assert found.a.faults["kill"] == runs.FaultCounts(2, 1, 1)


def test_plan_differences_ignore_provenance(tmp_path: Path) -> None:
    a = Plan(seed=1, argv=("harness", "run"), versions={"trio": "1"})
    assert runs.differences(a, msgspec.structs.replace(a, argv=(), versions={})) == []
    (found,) = runs.differences(a, msgspec.structs.replace(a, level="one"))
    assert (found.field, found.a, found.b) == ("level", "linearizable", "one")


def test_sentences_explain_invalid_run(tmp_path: Path) -> None:
    a, b = two(tmp_path)
    assert words.sentences(runs.compare(a, b))[0] == "B is invalid: no"
    assert words.sentences(runs.compare(a, a))[0] == "The plans are the same."


def test_divergence_is_first_different_event() -> None:
    assert runs.divergence(WRONG_HISTORY, list(WRONG_HISTORY)) is None
    other = [*WRONG_HISTORY[:3], msgspec.structs.replace(WRONG_HISTORY[3], key="r9"), *WRONG_HISTORY[4:]]
    found = runs.divergence(WRONG_HISTORY, other)
    assert found == runs.Divergence(3, WRONG_HISTORY[3], other[3])
    assert runs.divergence(WRONG_HISTORY, WRONG_HISTORY[:5]) == runs.Divergence(5, WRONG_HISTORY[5], None)


def test_divergence_ignores_missing_nodes() -> None:
    located = [msgspec.structs.replace(op, node="n1") for op in WRONG_HISTORY]
    assert runs.divergence(WRONG_HISTORY, located) is None
    moved = [msgspec.structs.replace(op, node="n2") for op in WRONG_HISTORY]
    assert runs.divergence(located, moved) == runs.Divergence(0, located[0], moved[0])


def test_compare_run_without_results(tmp_path: Path) -> None:
    run = recorded(tmp_path / "killed", Plan(), WRONG_HISTORY, None)
    found = runs.compare(run, run)
    assert (found.a.status, found.a.checkers, found.a.faults) == (None, {}, {})
    assert found.divergence is None
    assert "The plans are the same." in words.sentences(found)
    assert words.SIGNIFICANCE not in words.sentences(found)


def test_compare_run_with_itself(tmp_path: Path) -> None:
    a, _ = two(tmp_path)
    assert all(change == "" for *_, change in compare.rows(runs.compare(a, a)))


def cells(folder: Path) -> dict[str, str]:
    found = runs.compare(RunDir(folder / "a"), RunDir(folder / "b"))
    return {str(label): str(change) for label, *_, change in compare.rows(found)}


def test_insignificant_change_in_parentheses(tmp_path: Path) -> None:
    recorded(tmp_path / "a", Plan(seed=1), some_run(1), valid_verdict())
    recorded(tmp_path / "b", Plan(seed=2), some_run(2, slower=8.0), valid_verdict())
    found = cells(tmp_path)
    assert re.fullmatch(r"\([+-]\d%\)", found["read: ok/s"])
    assert re.fullmatch(r"\+\d+%", found["read: ok p50, ms"])


def test_operation_missing_in_one_run(tmp_path: Path) -> None:
    writes = [msgspec.structs.replace(op, f="write") for op in some_run(1)]
    recorded(tmp_path / "a", Plan(seed=1), some_run(1), valid_verdict())
    recorded(tmp_path / "b", Plan(seed=2), writes, valid_verdict())
    assert {cells(tmp_path)[f"{f}: ok/s"] for f in ("read", "write")} == {""}


def test_change_from_zero(tmp_path: Path) -> None:
    recorded(tmp_path / "a", Plan(seed=1), some_run(1, info=0.0), valid_verdict())
    recorded(tmp_path / "b", Plan(seed=2), some_run(2, info=0.4), valid_verdict())
    assert cells(tmp_path)["read: info/s"] == "from 0"


def test_json_has_sides_and_differences(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    two(tmp_path)
    assert cli.main(["compare", "a", "b", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert list(found) == ["a", "b", "changes", "parting", "plans"]
    assert found["a"]["status"] == "valid"
    assert found["a"]["faults"]["kill"] == {"bit": 1, "healed": 1, "injected": 2}
    assert found["plans"] == [{"field": "level", "a": "linearizable", "b": "one"}]


def test_only_observed_faults_took_effect(tmp_path: Path) -> None:
    run = recorded(tmp_path / "a", Plan(), WRONG_HISTORY, None)
    entries = [msgspec.structs.replace(ENTRIES[0], observed=observed) for observed in (True, False, None)]
    run.write_results(as_json(RunSummary(Plan(), WRONG_HISTORY, valid_verdict(), entries, "", run.path)))
    assert runs.compare(run, run).a.faults["partition"].took_effect == 1


def test_compare_failed_run(tmp_path: Path) -> None:
    run = recorded(tmp_path / "f", Plan(), WRONG_HISTORY, None)
    summary = RunSummary(Plan(), WRONG_HISTORY, valid_verdict(), (), "", run.path)
    run.write_results(as_json(replace(summary, failures=["n1 ended"])))
    assert runs.compare(run, run).a.status == "failed"
