"""A round whose replicas still differ when the time is over."""

import dataclasses

import pytest
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis.cut_short import SO_FAR
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.servers.executors.assignment import Knowledge
from stormcellar.harness.servers.sorting.triage import Triage
from tests.harness.one_run.test_rounds import CALM, diary_rounds, play

pytestmark = pytest.mark.real


@pytest.mark.parametrize(
    ("flaw", "is_overdue", "repeated", "proofs"),
    [("none", False, [True], 0), ("none", True, [False], 0), ("panics", False, [], 1)],
)
def test_round_is_played_again(tmp_path, flaw, is_overdue, repeated, proofs):
    (played,), _ = play(diary_rounds("none", CALM), tmp_path / "run")
    differing = Verdict("copies", Status.UNKNOWN, "", {SO_FAR: "k1 is 5 at n1, but 7 at n2"})
    summary = dataclasses.replace(played.summary, verdict=replace(played.summary.verdict, parts=(differing,)))
    triage = Triage(Knowledge(), NAMES_ONLY, tmp_path / "run", played.rounds, 0.0)
    triage.review(played._replace(summary=summary, rounds=replace(diary_rounds(flaw, CALM), rereads=False)))
    with abandonment.when(lambda: is_overdue):
        suspicions = triage.repeat_suspects()
    failures = triage.proofs()
    assert ([each.was_repeated for each in suspicions], len(failures)) == (repeated, proofs)
    for each in (*suspicions, *failures):
        assert (tmp_path / each.folder / "history.jsonl").is_file()
