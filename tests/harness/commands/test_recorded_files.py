"""`harness check` on files that other tools wrote, from the folder in STORMCELLAR_CORPORA and the one beside
it. Their `expected.tsv` names the right answers."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from stormcellar.harness import cli
from tests.checkers.test_corpora import CORPORA, needs_corpora

pytestmark = needs_corpora

INPUTS = Path(CORPORA or "").parent / "inputs"
PUBLIC = Path(CORPORA or "") / "public"
CODES = {"valid": 0, "invalid": 1, "vacuous": 3, "refused": 254}
OPTIONS = {
    "initial-value.edn": "--initial 0",
    "cas-register, begins as 0": "--initial 0",
    "comments": "--model set",
    "bank-neg.edn": "--checker bank-overdrafts",
    "weaker-isolation.edn": "--expect serializable",
    "rw-register.edn": "--initial 3 --expect serializable",
    "rw-register.json": "--initial 3 --expect serializable",
}
"""What the user has to know, by file or by the kind of history."""

ANSWERS = {
    "array.json": "valid",
    "no-f.edn": "valid",
    "bank-reads-only.edn": "refused",
    "call-and-return.json": "valid",
    "txn-short-answer.jsonl": "refused",
    "log-value-and-error.log": "vacuous",
}
"""Where the first word of the right answer is no status. The last file must be readable, but its only
operation has timed out, and a history in which nothing was answered is vacuous."""

LEVELS = {
    "read-committed": "strong-session-monotonic-read-committed",
    "read-atomic": "strong-session-read-atomic",
    "causal": "causal",
}
"""Our names for those of AWDIT, which keep the order of sessions, from the weakest."""


def rows(folder: Path) -> list[list[str]]:
    if not CORPORA:
        return []
    lines = (folder / "expected.tsv").read_text().splitlines()[1:]
    return [line.split("\t") for line in lines if line and not line.startswith("#")]


def answers() -> list[tuple[str, str, str]]:
    found = []
    for file, command, right, *_ in rows(INPUTS):
        status = ANSWERS.get(file) or right.replace(":", ",").replace(" ", ",").split(",")[0]
        blocked = re.search(r"blocked_at \d+", right)
        line = f"{command.removeprefix('harness ')} {OPTIONS.get(file, '')}"
        found.append((line, status, blocked[0].replace(" ", '":') if blocked else ""))
    return found


def verdicts() -> list[tuple[str, str, str]]:
    return [
        (file, OPTIONS.get(kind) or OPTIONS.get(Path(file).name, ""), verdict)
        for file, kind, verdict, *_ in rows(PUBLIC)
        if verdict in CODES
    ]


def strongest_levels() -> list[tuple[str, str]]:
    return [(file, verdict.split(": ")[1]) for file, _, verdict, *_ in rows(PUBLIC) if verdict not in CODES]


@pytest.mark.slow
@pytest.mark.parametrize(("line", "status", "printed"), answers())
def test_answers_for_small_files(
    line: str, status: str, printed: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(INPUTS)
    assert cli.main(line.split()) == CODES[status]
    assert printed in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(("file", "options", "verdict"), verdicts())
def test_verdicts_of_public_files(
    file: str, options: str, verdict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(PUBLIC)
    assert cli.main(["check", file, *options.split()]) == CODES[verdict]


@pytest.mark.slow
@pytest.mark.parametrize(("file", "strongest"), strongest_levels())
def test_strongest_levels_of_public_files(file: str, strongest: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(PUBLIC)
    holds = [level for level, name in LEVELS.items() if cli.main(["check", file, "--expect", name]) == 0]
    assert [*holds, "none"][: len(holds) or 1][-1] == strongest
    assert holds == list(LEVELS)[: len(holds)]
