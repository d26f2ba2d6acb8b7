"""The benchmark with much data, at a small size."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from benchmarks.real_data.__main__ import main
from benchmarks.real_data.for_store import Store
from benchmarks.real_data.trial import PHASES

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]


def rows(output: str) -> list[list[str]]:
    return [line.split(" | ") for line in output.splitlines() if line.startswith("| store")]


def test_store_passes_all_phases(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["200x5000", "--systems", "store", "--folder", str(tmp_path)]) == 0
    assert tuple([row[1] for row in rows(capsys.readouterr().out)]) == PHASES
    assert not [*tmp_path.iterdir()]


def test_lost_writes_fail_trial(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Store, "put", lambda self, key, value: True)
    monkeypatch.setattr(Store, "load", lambda self: None)
    assert main(["7x10", "--systems", "store", "--phases", "load", "--folder", str(tmp_path)]) == 1
    [[*_, acknowledged, _, lost, _]] = rows(capsys.readouterr().out)
    assert int(lost) == int(acknowledged) + 7
