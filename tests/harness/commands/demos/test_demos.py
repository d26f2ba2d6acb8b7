"""All demos that consist of runs: their claims, output and run directories."""

from __future__ import annotations

import json
from collections.abc import Callable
from io import StringIO
from pathlib import Path

import pytest
from rich.table import Table

from stormcellar.harness import cli
from stormcellar.harness.commands.demos.base import WIDTH, Conditions
from stormcellar.terminal import Console
from tests.harness.commands.demos.demo_runs import DEMOS, PARTS, SEED, Recorded

pytestmark = pytest.mark.real

Record = Callable[[str], Recorded]
FIELDS = {
    "cap": "anomaly bit converge_s counts counts_by_side cut_at_s detect_s end_s healed_at_s majority "
    "minority rungs served setting strongest",
    "pacelc": "level oldest_ms placement read_p50 read_p99 reads refused region stale write_p50 write_p99",
    "quorum": "acknowledged bent bitten equal linearizable lost n r reads sloppy stale surfaced took_back w "
    "writes",
    "services": "design duplicates effects fault interrupted misreported orders outage_s oversold paid_twice "
    "per_s refunds refused retries unsettled",
    "traces": "answer answers explained found messages missing ms took_effect why",
    "transactions": "compensations effects failed_compensations in_doubt in_doubt_s intermediate locked "
    "missing reads refused transfers trouble unknown way",
}
"""Of a row in the output of `--json`, in every release."""
INVALID = {"one-lww", "quorum-sloppy", "none-coordinator", "saga-coordinator", "wrong"}
"""The other parts break no promise of their level."""

every_demo = pytest.mark.parametrize("name", PARTS)


@every_demo
def test_every_claim_holds(name: str, recorded: Record) -> None:
    claims = recorded(name).shown.claims
    assert len(claims) >= 7
    assert [claim for claim in claims if not claim.holds] == []


@every_demo
def test_json_fields_of_rows(name: str, recorded: Record) -> None:
    figures = recorded(name).shown.figures
    rows = json.loads(json.dumps(figures["settings" if name == "cap" else "rows"]))
    assert [row for row in rows if not {*FIELDS[name].split()} <= row.keys()] == []


@every_demo
def test_tables_fit_narrow_terminal(name: str, recorded: Record) -> None:
    tables = [part for part in recorded(name).shown.parts if isinstance(part, Table)]
    assert tables

    def lines(width: int) -> list[str]:
        console = Console(width=width, record=True, file=StringIO())
        console.print(*tables)
        return [line.rstrip() for line in console.export_text().splitlines()]

    assert lines(80) == lines(WIDTH)


@every_demo
def test_parts_are_checked_runs(name: str, recorded: Record) -> None:
    runs = {part.name: recorded(name).run_dir(part.name) for part in PARTS[name]}
    results = {part: json.loads(run.results.read_text()) for part, run in runs.items()}
    assert {part for part, result in results.items() if result["status"] == "invalid"} == {*runs} & INVALID
    assert {result["status"] for result in results.values()} <= {"valid", "invalid"}
    assert {result["replay"] for result in results.values()} == {f"harness demo {name} --seed {SEED}"}
    assert all(run.report.exists() for run in runs.values())


@every_demo
def test_analyze_part_again(
    name: str, recorded: Record, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(recorded(name).place)
    run = recorded(name).run_dir(PARTS[name][0].name).path.relative_to(recorded(name).place)
    before = (run / "results.json").read_text()
    cli.main(["analyze", str(run), "--json"])
    assert json.loads(capsys.readouterr().out) == json.loads(before)
    assert (run / "results.json").read_text() == before


@every_demo
def test_seed_repeats_part(
    name: str, recorded: Record, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The shortest part."""
    monkeypatch.chdir(tmp_path)
    first = {part.name: recorded(name).run_dir(part.name).history.read_bytes() for part in PARTS[name]}
    part = min(PARTS[name], key=lambda part: len(first[part.name]))
    again = DEMOS[name].rows(Conditions(SEED), [part])
    assert again == [row for row in recorded(name).rows if row.items() >= part.labels.items()]
    (history,) = tmp_path.glob("runs/demo-*/*/*/history.jsonl")
    assert history.read_bytes() == first[part.name]
