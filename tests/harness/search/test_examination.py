"""The repetitions and the shrinking beside a search, with jobs that only advance a clock."""

import math

import pytest

from stormcellar.harness.search.examination import FIRST_SHARE, SHARE, Examination, Purpose, RealFinding
from stormcellar.harness.search.findings import Repetition
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Player

ALONE, WITH_PAST, SHRINK, *_ = Purpose


class Night(Phase):
    """Each run takes 30 s, and the first `causes` of them fail. They come back for these purposes."""

    def __init__(self, budget, causes=1, comes_back=(), past_s=20.0, first_pass_s=0.0):
        super().__init__(budget)
        self.now_s = self.examined_s = 0.0
        self.found, self.jobs, self.first_pass_s = {}, [], first_pass_s
        self._causes, self._comes_back, self._past_s = causes, comes_back, past_s

    def play(self):
        self.examination = Examination(
            self, self.budget, lambda: self.now_s, lambda: self.now_s < self.first_pass_s
        )
        Search([self], Player(), clock=lambda: self.now_s, examination=self.examination).run()
        return self

    def _job(self, seconds, result):
        def play(_):
            self.now_s += seconds
            return result

        return Job(play)

    def propose(self):
        return self._job(30, str(self.spent.jobs)) if self.now_s + 30 <= self.budget.seconds else None

    def observe(self, name):
        if len(self.found) < self._causes:
            self.found[name] = RealFinding(name=name, took_s=10, past_s=self._past_s)

    def progress(self):
        return ""

    def findings(self):
        return self.found.values()

    def examine(self, name, purpose, limit_s):
        seconds = {ALONE: 10, WITH_PAST: 10 + self._past_s, SHRINK: limit_s}[purpose]
        assert self.now_s >= self.first_pass_s
        self.jobs.append(purpose)
        self.examined_s += seconds
        return self._job(seconds, (name, purpose))

    def note_examined(self, result):
        name, purpose = result
        if purpose is SHRINK:
            self.found[name].was_shrunk = True
        else:
            self.found[name].repetitions.append(Repetition(purpose in self._comes_back, purpose is WITH_PAST))
        return name


@pytest.mark.parametrize(
    ("comes_back", "past_s", "then"),
    [
        ((ALONE,), 20, [SHRINK]),
        ((WITH_PAST,), 20, [WITH_PAST, WITH_PAST, SHRINK]),
        ((), 20, [WITH_PAST, WITH_PAST]),
        ((), 0, []),
    ],
)
def test_own_round_comes_first(comes_back, past_s, then):
    night = Night(Budget(runs=1), comes_back=comes_back, past_s=past_s).play()
    assert night.jobs == [ALONE] * 3 + then
    assert night.examination.is_finished


@pytest.mark.parametrize("seconds", [60, 120, 600, 3600])
def test_new_rounds_come_first(seconds):
    night = Night(Budget(seconds=seconds), causes=math.inf, comes_back=(ALONE,)).play()
    assert night.now_s <= seconds
    assert night.examined_s <= FIRST_SHARE * seconds
    assert night.jobs or seconds == 60
    assert not night.examination.is_finished


def test_further_repetitions_keep_their_share():
    night = Night(Budget(seconds=600), causes=3, comes_back=(ALONE,)).play()
    assert night.examined_s <= SHARE * 600


def test_each_finding_gets_a_repetition():
    night = Night(Budget(seconds=450), causes=10, comes_back=(ALONE,), first_pass_s=180).play()
    assert [bool(finding.repetitions) for finding in night.found.values()] == [True] * 10
