"""`harness demo metrics`: its claims, and that it keeps the solution to itself."""

from __future__ import annotations

import pytest

from stormcellar.harness.commands.demos import metrics
from stormcellar.harness.commands.demos.base import Conditions
from tests.support.seeds import seeds

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", seeds(3))
def test_every_claim_holds(seed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shown = metrics.run(Conditions(seed))
    assert [claim.holds for claim in shown.claims] == [True] * 5


def test_claims_reject_other_incident(shown_metrics):
    rows, incident = shown_metrics.figures["rows"], metrics.Incident(**shown_metrics.figures["incident"])
    innocent = next(node for node in metrics.NODES if node != incident.node)
    for other, failures in ((incident._replace(node=innocent), 2), (incident._replace(from_s=0.0), 1)):
        assert sum(not claim.holds for claim in metrics.claims(rows, other)) == failures
