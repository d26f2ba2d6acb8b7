"""`harness demo events`: its claims, and that a seed repeats its figures."""

from __future__ import annotations

import pytest

from stormcellar.harness.commands.demos import events
from stormcellar.harness.commands.demos.base import Conditions, Shown
from tests.harness.commands.demos.demo_runs import SEED


@pytest.mark.slow
def test_every_claim_holds(shown_events: Shown) -> None:
    assert len(shown_events.claims) == 5
    assert [claim for claim in shown_events.claims if not claim.holds] == []


@pytest.mark.slow
def test_seed_repeats_figures(shown_events: Shown) -> None:
    assert events.run(Conditions(SEED)).figures == shown_events.figures
