"""Recorded histories of real systems with known verdicts, from the folder in STORMCELLAR_CORPORA."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from stormcellar.checkers.formats import detect_format, read_history
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import MODELS, guess_model

CORPORA = os.environ.get("STORMCELLAR_CORPORA")
needs_corpora = pytest.mark.skipif(
    not CORPORA, reason="STORMCELLAR_CORPORA does not name a folder of recorded histories"
)
pytestmark = needs_corpora


def listed() -> list[tuple[str, str, str]]:
    if not CORPORA:
        return []
    rows = Path(CORPORA, "expected.tsv").read_text().splitlines()[1:]
    return [(file, model, verdict) for file, model, verdict in (row.split("\t") for row in rows if row)]


def public() -> list[str]:
    """Files as other tools write them, if the folder has them."""
    names = Path(CORPORA or "nowhere", "public", "expected.tsv")
    return [row.split("\t")[0] for row in names.read_text().splitlines()[1:]] if names.exists() else []


@pytest.mark.slow
@pytest.mark.parametrize("file", public())
def test_files_of_other_tools_are_read(file: str) -> None:
    assert read_history(Path(str(CORPORA), "public", file))


@pytest.mark.slow
@pytest.mark.parametrize(("file", "model", "expected"), listed())
def test_verdicts_of_recorded_histories(file: str, model: str, expected: str) -> None:
    path = Path(str(CORPORA), file)
    history = read_history(path)
    failed_cas = detect_format(path).failed_cas
    verdict = Linearizable(MODELS[model](), failed_cas=failed_cas, steps=2_000_000).check(history)
    assert verdict.status.value == expected
    guessed = guess_model(history)
    if guessed != model:
        verdict = Linearizable(MODELS[guessed](), failed_cas=failed_cas, steps=2_000_000).check(history)
        assert verdict.status.value == expected
