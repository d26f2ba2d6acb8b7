from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness import cli
from stormcellar.harness.commands.demos.base import DemoError
from stormcellar.harness.commands.demos.runs import record
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import LATEST, ROOT, RunDir, find_run_dir
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run import run_plan
from stormcellar.harness.one_run.assembly import catalog

PLAN = Plan(seed=1, faults=(), demo="it/a-part")
HISTORY = [
    Op(f=f, process=0, type=kind, key="k", value=1) for f in ("write", "read") for kind in ("invoke", "ok")
]


def recorded(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, found: RecordedRun) -> list[Op]:
    monkeypatch.chdir(tmp_path)

    def execute(*pieces: object) -> RecordedRun:
        run_dir = next(piece for piece in pieces if isinstance(piece, RunDir))
        run_dir.history.write_bytes(b"".join(msgspec.json.encode(op) + b"\n" for op in found.history))
        return found

    monkeypatch.setattr(run_plan, "execute", execute)
    return list(record(PLAN, catalog.assemble(PLAN)).history)


def test_part_of_demo_is_run(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    assert recorded(monkeypatch, tmp_path, RecordedRun(HISTORY)) == HISTORY
    (path,) = (tmp_path / "runs/demo-it/a-part").iterdir()
    names = {each.name for each in path.iterdir()}
    assert {"plan.json", "history.jsonl", "faults.json", "results.json", "report.html"} < names
    assert RunDir(path).read_plan() == PLAN
    results = json.loads((path / "results.json").read_text())
    assert (results["status"], results["replay"]) == ("valid", "harness demo it --seed 1")
    assert results["notes"][0].startswith("a-part of harness demo it: ")
    assert find_run_dir(ROOT, LATEST).path == path


@pytest.mark.parametrize(
    ("found", "status", "says"),
    [
        (RecordedRun(failures=["n1 did not start", "more"]), "failed", "^a-part: n1 did not start$"),
        (
            RecordedRun(HISTORY, interrupted_s=2.0),
            "valid",
            "^interrupted in a-part; the history until then is in runs/demo-it/a-part/",
        ),
    ],
)
def test_incomplete_part_is_kept(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, found: RecordedRun, status: str, says: str
) -> None:
    with pytest.raises(DemoError, match=says):
        recorded(monkeypatch, tmp_path, found)
    (path,) = (tmp_path / "runs/demo-it/a-part").iterdir()
    results = json.loads((path / "results.json").read_text())
    assert (results["status"], results["interrupted_s"]) == (status, found.interrupted_s)


@pytest.mark.parametrize(
    "changes",
    [
        {"demo": "it/a-part"},
        {"demo": "cap"},
        {"demo": "cap/nothing"},
        {"demo": "sharding/ring"},
        {"demo": "quorum/n3-r1-w1", "cluster": "local"},
        {"demo": "pacelc/one-in-each-one", "nodes": ("n1",), "replication": 1},
    ],
)
def test_analyze_unknown_part_of_demo(
    tmp_path: Path, changes: dict[str, object], capsys: pytest.CaptureFixture[str]
) -> None:
    run = RunDir(tmp_path)
    run.write_plan(msgspec.structs.replace(PLAN, **changes))
    run.history.write_text("")
    assert cli.main(["analyze", str(tmp_path)]) == 254
    said = capsys.readouterr().err
    assert f"the plan is of '{changes['demo']}' on " in said
    assert "Traceback" not in said
