"""Damaged files get a verdict or a refusal, never a traceback."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.damage import judged
from tests.support.recorded import STEPS


@pytest.mark.slow
@pytest.mark.parametrize("kind", STEPS)
def test_damaged_history_is_judged(kind: str, tmp_path: Path) -> None:
    found = [judged(kind, seed, tmp_path) for seed in range(40)]
    assert 0 < found.count(None) < len(found)
