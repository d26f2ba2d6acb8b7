"""The property test of our verdicts and of the incidents' figures, on generated systems whose truth is known.

`python -m tests.judge_campaign` plays more of them, and explains a single seed.
"""

from collections import Counter
from dataclasses import replace

import pytest

from stormcellar.harness.core.runner import final_phase
from tests.judge_campaign import is_decisive, outcome_of, verdicts_on_sound
from tests.support.replicated.cases import Case, explained, generated, judged, shrunk
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.figures import FIGURES
from tests.support.replicated.truth import Wrong
from tests.support.replicated.undoing import UNDOINGS
from tests.support.seeds import seeds

pytestmark = pytest.mark.slow

BATCH = 5
"""The number of systems in one test, which keeps it cheap enough to run at every landing."""


@pytest.mark.parametrize("batch", seeds(60))
def test_verdicts_are_true(batch):
    for seed in range(batch * BATCH, (batch + 1) * BATCH):
        case = generated(seed)
        wrong = judged(case).wrong
        assert wrong is None, f"seed {seed}: {explained(case, wrong)}"


@pytest.mark.parametrize("rule", UNDOINGS)
def test_undone_rule_is_noticed(rule):
    undone, seed = UNDOINGS[rule]
    assert judged(generated(seed)).wrong is None
    with undone():
        assert judged(generated(seed)).wrong is not None


@pytest.mark.parametrize("seed", seeds(3))
def test_case_repeats_itself(seed):
    first, second = (judged(generated(seed)).played.run for _ in range(2))
    assert first.digest == second.digest


def test_most_sound_systems_get_a_verdict():
    """It has seeds of its own, because the share of a small sample is a matter of chance."""
    complete = [seed for seed in range(400) if generated(seed).design.has_complete_description]
    outcomes = [outcome_of(seed) for seed in complete]
    verdicts = verdicts_on_sound(outcomes)
    assert verdicts["valid"] >= 50
    assert is_decisive(verdicts)
    figures = sum([outcome.figures for outcome in outcomes], Counter())
    assert all(figures[name, True] > figures[name, False] for name in FIGURES)


def test_wrong_verdict_is_shrunk(monkeypatch):
    """Without readers, a single client never leaves the deposed leader."""
    monkeypatch.setattr(final_phase, "has_readers", lambda plan, workload: False)
    plain = Design(lingers_s=NEVER, primaries="none")
    design = replace(plain, nodes=5, lag_s=1, health="responds", names_server=False)
    options = {"situation": "partition:isolate@n1", "concurrency": 1, "time_limit_s": 1.0}
    case = Case(design, {**options, "recovery_limit_s": 5.0, "workload": "register"})
    assert judged(case).wrong is Wrong.GREEN_LOSS
    assert shrunk(case, Wrong.GREEN_LOSS).design == plain
