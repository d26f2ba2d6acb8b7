"""Random runs of transactions under faults; `python -m tests.campaign transactions` plays thousands."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.seeds import seeds
from tests.support.transaction_runs import TransactionRun


@pytest.mark.slow
def test_no_violation_in_random_runs() -> None:
    counts: Counter[str] = Counter()
    for seed in seeds(15):
        run = TransactionRun(seed)
        assert run.play() is None, (seed, run.log)
        counts += run.clients.counts
    assert counts["ok"] > counts.total() / 3
