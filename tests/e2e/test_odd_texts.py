"""Odd texts as keys, values, processes, nodes, errors and file names, through all outputs of `harness`."""

from __future__ import annotations

import io
import json
from contextlib import redirect_stdout
from pathlib import Path
from xml.etree import ElementTree

import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result
from stormcellar.harness.commands.output import print_json
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.analysis.summary import as_json
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.report.console import render
from stormcellar.harness.one_run.report.html import page
from stormcellar.harness.one_run.report.plots import plots
from stormcellar.terminal import Console
from tests.harness.one_run.report.comparison.test_runs import recorded
from tests.harness.one_run.report.html.test_page import hostile_run
from tests.support.command import call_harness
from tests.support.odd_texts import ODD_TEXTS, demand_text_only

pytestmark = pytest.mark.parametrize("text", ODD_TEXTS, ids=range(len(ODD_TEXTS)))


def harness(*words: str) -> tuple[str, str]:
    """The output and the errors of a command."""
    done = call_harness(Path(), *words)
    return done.stdout, done.stderr


def stale(text: str) -> list[Op]:
    """A read of a value that nobody wrote."""
    return [
        Op(0, 1_000, text, "invoke", "write", text, text, node=text),
        Op(1, 2_000, text, "info", "write", text, text, text, node=text),
        Op(2, 3_000, 1, "invoke", "read", text, None, node=text),
        Op(3, 4_000, 1, "ok", "read", text, text + "?", node=text),
    ]


def argument(text: str) -> str:
    """The part of `text` that a command line can contain."""
    return text.replace("\0", "").replace("\ud800", "")[:60]


def written(folder: Path, text: str) -> Path:
    path = folder / f"{argument(text).replace('/', '_')}.jsonl"
    events = stale(text.encode(errors="replace").decode())
    path.write_text("".join(json.dumps(op_json(op)) + "\n" for op in events))
    return path


def op_json(op: Op) -> dict[str, object]:
    names = ("process", "type", "f", "key", "value", "error", "time", "node")
    return {name: getattr(op, name) for name in names if getattr(op, name) is not None}


def test_check(text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, junit, summary = written(tmp_path, text), tmp_path / "junit.xml", tmp_path / "summary.md"
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    out, err = harness("check", str(path), "--junit", str(junit), "--github")
    demand_text_only(out)
    assert len(out) < 12_000
    (annotation,) = err.splitlines()
    assert annotation.startswith("::error title=")
    demand_text_only(annotation, is_file=True)
    demand_text_only(summary.read_text(), is_file=True)
    assert ElementTree.parse(junit).getroot().get("failures") == "1"


def test_check_as_json(text: str, tmp_path: Path) -> None:
    path = written(tmp_path, text)
    out, err = harness("check", str(path), "--json")
    demand_text_only(out)
    assert err == ""
    (line,) = out.splitlines()
    found = json.loads(line)
    assert found["file"] == str(path)
    assert found["verdict"]["details"]["key"] == text.encode(errors="replace").decode()


def test_errors_quote_arguments(text: str) -> None:
    word = f"x{argument(text)}"
    for words in (["check", word], ["run", "--workload", word], ["compare", word, word], [word]):
        _, err = harness(*words)
        demand_text_only(err)
        assert len(err.splitlines()) == 1


@pytest.mark.slow
def test_report_of_run(text: str) -> None:
    run = hostile_run(text)
    for width in (60, 120):
        console = Console(width=width, file=io.StringIO())
        render(console, run)
        demand_text_only(console.file.getvalue())  # type: ignore[attr-defined]
    demand_text_only(Result.of(run, NAMES_ONLY, Caller(width=110)).text)
    out = io.StringIO()
    with redirect_stdout(out):
        print_json(as_json(run))
    demand_text_only(out.getvalue())
    assert json.loads(out.getvalue())["notes"] == [text]


def test_pages_and_plots(text: str) -> None:
    run, samples = hostile_run(text), [StatusSample(0.001, text, "up", 1.0, 0.1, {text: text})]
    demand_text_only(page(run, samples), is_file=True)
    for drawn in plots(run, samples).values():
        demand_text_only(drawn, is_file=True)


@pytest.mark.slow
def test_analyze_and_compare(text: str, tmp_path: Path) -> None:
    text = text.encode(errors="replace").decode()  # histories of runs are UTF-8
    for name in "ab":
        recorded(tmp_path / name, Plan(seed=1, argv=(text,), level="one"), stale(text + name), None)
    for words in (["analyze", str(tmp_path / "a")], ["compare", str(tmp_path / "a"), str(tmp_path / "b")]):
        out, err = harness(*words)
        demand_text_only(out + err)
        json.loads(harness(*words, "--json")[0])
