"""`harness check` with many invalid files."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from stormcellar.checkers.linear import Linearizable
from tests.support.command import call_harness

STALE_READ = Path(__file__).parents[3] / "examples/history/history.jsonl"
FILES = [f"{number}.jsonl" for number in range(6)]


@pytest.fixture
def explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Gets an item whenever a counterexample is searched for."""
    for name in FILES:
        (tmp_path / name).write_bytes(STALE_READ.read_bytes())
    calls: list[object] = []
    explain = Linearizable._invalid
    monkeypatch.setattr(Linearizable, "_invalid", lambda *given: calls.append(given) or explain(*given))  # type: ignore[func-returns-value]
    return calls


def test_only_first_files_are_explained(tmp_path: Path, explained: list[object]) -> None:
    call_harness(tmp_path, "check", *FILES[:3])
    for_three = len(explained)
    done = call_harness(tmp_path, "check", *FILES)
    assert (done.returncode, len(explained)) == (1, 2 * for_three)
    *lines, advice = done.stdout.splitlines()
    assert [line.split()[:2] for line in lines[-3:]] == [["invalid", name] for name in FILES[3:]]
    assert "--all" in advice


def test_json_keeps_all_explanations(tmp_path: Path, explained: list[object]) -> None:
    lines = call_harness(tmp_path, "check", *FILES, "--json").stdout.splitlines()
    assert [len(json.loads(line)["verdict"]["details"]["operations"]) for line in lines] == [2] * len(FILES)


def test_all_explains_every_file(tmp_path: Path, explained: list[object]) -> None:
    one, every = (call_harness(tmp_path, "check", *files, "--all").stdout for files in (FILES[:1], FILES))
    assert len(every.splitlines()) == len(FILES) * len(one.splitlines())
