"""One scenario for each capability on real containers, or all of them in the nightly tier."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.conformance.in_containers import start_containers
from tests.conformance.playing import REAL_LIMIT_S
from tests.support import engines, tiers


@pytest.mark.real
@pytest.mark.containers
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.needs(*engines.NEEDS[name])) for name in engines.ENGINES]
)
def test_scenarios_in_containers(name: str, tmp_path: Path) -> None:
    with engines.engine(name) as engine:
        start_containers(engine, tmp_path)
        (tmp_path / "nodes").mkdir()
        which = "all" if tiers.current is tiers.Tier.NIGHTLY else "few"
        words = [sys.executable, "-m", "tests.conformance.in_containers", str(tmp_path), which]
        with engine.start(*words, cwd=Path(__file__).parents[2]) as player:
            try:
                failures, errors = player.communicate(timeout=REAL_LIMIT_S)
            finally:
                player.kill()
        assert (failures.strip(), player.returncode) == ("", 0), errors
