"""The loop, with phases and players that follow a script."""

import random
import signal
from concurrent.futures import Future

import pytest
from msgspec.structs import replace

from stormcellar.checkers.notes import NodeExited
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.signals import StopRequest, abandonment
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.search import loop
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Played, Player
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.harness.search.time_limit import OutOfTime, TimeLimit
from tests.support.scripted_tries import ScriptedExaminer, ScriptedTries, trial
from tests.support.seeds import seeds


class Listed(Phase):
    """Each item is the result of a job, or a function that gives it."""

    def __init__(self, *items, workers=0, **limits):
        super().__init__(Budget(**limits))
        self.items, self.seen, self.workers = list(items), [], workers

    def propose(self):
        if not self.items:
            return None
        item = self.items.pop(0)
        return Job(lambda tries: item() if callable(item) else item, self.workers)

    def observe(self, result):
        self.seen.append(result)
        return result if isinstance(result, FailedRun) else None

    def progress(self):
        return ""


class Costly(Player):
    """Each job takes a second."""

    now_s = 0

    def submit(self, job):
        self.now_s += 1
        future = Future()
        future.set_result(Played(job.play(self.tries), 1.0, 1.0))
        return future


def suspect(name, status="invalid", **fields):
    return FailedRun(trial(status, name), Plan(), **fields)


def waiting(name, origin, rank):
    return suspect(name, origin=origin, rank=(rank,), can_wait=True)


def searched(*phases, examiner=None, most=10):
    player = Costly(ScriptedTries())
    search = Search(phases, player, examiner or ScriptedExaminer(), most, lambda: player.now_s)
    list(search.play())
    return search


def names(search):
    return [finding.record for finding in search.findings]


@pytest.mark.parametrize(("limit", "of_second"), [("runs", 3), ("processor_s", 3), ("seconds", 0)])
def test_budget_ends_a_phase(limit, of_second):
    first, second = Listed(*range(9), **{limit: 3}), Listed(*range(9), **{limit: 3})
    searched(first, second)
    assert (len(first.seen), len(second.seen)) == (3, of_second)


def test_owed_runs_outlast_processor_time():
    phase = Listed(*range(9), processor_s=1)
    phase.owes_runs = lambda: len(phase.seen) < 4
    searched(phase)
    assert len(phase.seen) == 4


@pytest.mark.parametrize(("status", "most"), [("invalid", 1), ("failed", 10)])
def test_finding_ends_the_search(status, most):
    first, second = Listed(suspect("a", status), 2), Listed(3)
    assert names(searched(first, second, most=most)) == ["a"]
    assert (first.items, second.items) == ([2], [3])


@pytest.mark.parametrize(("earlier", "found"), [([], ["exit"]), ([1], ["exit", "b"])])
def test_exit_of_a_node_hides_nothing(earlier, found):
    """A node that exits in the very first run may not work at all, so the user hears of that at once."""
    exited = replace(trial("failed", "exit"), evidence=Evidence(notes=(NodeExited("web", "it crashed"),)))
    assert names(searched(Listed(*earlier, FailedRun(exited, Plan()), suspect("b")))) == found


def test_later_phases_pass_over_findings():
    examiner, later = ScriptedExaminer(), Listed(suspect("a"), suspect("b"))
    assert names(searched(Listed(suspect("a")), later, examiner=examiner)) == ["a", "b"]
    assert later.passed_over == ("rules: a", "rules: b")
    assert examiner.repeated == ["a", "b"]


@pytest.mark.parametrize("seed", seeds(20))
def test_worst_of_each_cause_is_examined(seed):
    suspects = [waiting(f"{origin}{rank}", origin, rank) for rank, origin in enumerate("abaabb")]
    random.Random(seed).shuffle(suspects)
    examiner = ScriptedExaminer()
    search = searched(Listed(*suspects), examiner=examiner)
    assert names(search) == examiner.shrunk == examiner.repeated == ["a0", "b1"]
    assert [len(finding.alike) for finding in search.findings] == [2, 2]
    assert {"a0", "b1"} <= set(examiner.announced)


def test_milder_suspect_is_not_announced():
    examiner = ScriptedExaminer()
    searched(
        Listed(*[waiting(name, "a", rank) for name, rank in zip("xyzz", (2, 3, 1, 0), strict=True)]),
        examiner=examiner,
    )
    assert examiner.announced == ["x", "z"]


@pytest.mark.parametrize(("count", "is_shared"), [(1, False), (2, True)])
def test_several_suspects_share_a_start(count, is_shared):
    examiner = ScriptedExaminer()
    searched(Listed(*[waiting(str(rank), rank, rank) for rank in range(count)]), examiner=examiner)
    assert [shared is not None for shared in examiner.shared] == [is_shared] * count


def test_limit_leaves_out_the_harmless():
    search = searched(Listed(*[waiting(str(rank), rank, rank) for rank in (3, 2, 1)]), most=2)
    assert (names(search), [left.origin for left in search.suspects]) == (["1", "2"], [3])


def test_refuted_suspect_hides_nothing():
    phase = Listed(false := waiting("false", "a", 0), waiting("true", "a", 1))
    false.on_refuted = lambda: phase.items.append("again")
    assert names(searched(phase, examiner=ScriptedExaminer(lambda asked: asked is not false))) == ["true"]
    assert phase.seen[-1] == "again"


@pytest.mark.parametrize("seed", seeds(10))
def test_results_keep_their_order(seed, monkeypatch):
    results, at_once, chance = {}, [], random.Random(seed)

    class Workers(Player):
        def submit(self, job):
            results[future := Future()] = Played(job.play(self.tries))
            return future

    def finish_one(running, *_):
        at_once.append(len(running))
        future = chance.choice(running)
        future.set_result(results[future])

    monkeypatch.setattr(loop, "wait", finish_one)
    assert list(Search([Listed(*range(20), workers=3)], Workers(ScriptedTries())).play()) == list(range(20))
    assert max(at_once) == 3


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_abandons_the_job(number):
    def run():
        with StopRequest(), abandonment:
            signal.raise_signal(number)
        pytest.fail("the run continued")

    phase = Listed(found := waiting("a", "a", 0), run, 3)
    search = searched(phase)
    assert (search.was_interrupted, search.suspects, phase.items) == (True, [found], [3])
    assert not abandonment.is_requested


class Timed(ScriptedExaminer):
    """Each confirmation needs a fresh start, which takes 3 s."""

    def __init__(self, player, limit):
        super().__init__()
        self.player, self.limit = player, limit

    def confirm(self, suspect, shared):
        self.limit.allow_repetition(needs_start=True)
        self.player.now_s += 3
        return super().confirm(suspect, shared)


@pytest.mark.parametrize("seconds", [7, 10, 15, 99])
def test_limit_includes_confirmations(seconds):
    player = Costly(ScriptedTries())
    limit = TimeLimit(seconds, lambda: player.now_s)
    limit.note_job(3, has_started=True)
    phase = Listed(*[waiting(name, name, 1) for name in "abcd"])
    search = Search([phase], player, Timed(player, limit), 10, limit=limit)
    search.run()
    assert player.now_s <= seconds
    assert len(search.findings) + len(search.suspects) == len(phase.seen)
    assert search.is_out_of_time == bool(search.suspects)
    assert search.findings


class Endless(Listed):
    """Its job takes a second at a time until it is dropped."""

    takes_jobs_back = True

    def __init__(self):
        super().__init__()
        self.now_s = self.taken_back = 0

    def propose(self):
        return Job(self._play)

    def _play(self, tries):
        while self.now_s < 1_000:
            self.now_s += 1
            abandonment.check_time()

    def take_back(self):
        self.taken_back += 1


@pytest.mark.parametrize(("start_s", "dropped_s"), [(0, 40), (10, 90)])
def test_overdue_job_is_dropped(start_s, dropped_s):
    phase = Endless()
    limit = TimeLimit(100, lambda: phase.now_s)
    limit.note_job(start_s, has_started=True)
    search = Search([phase], Player(ScriptedTries()), limit=limit)
    search.run()
    assert (phase.now_s, phase.taken_back) == (dropped_s, 1)
    abandonment.check_time()


def test_long_try_is_not_repeated_late():
    limit = TimeLimit(20, lambda: 0)
    limit.note_job(3, has_started=True)
    limit.suspects_s = [30]
    assert limit.spare_s < 0
    with pytest.raises(OutOfTime):
        limit.allow_repetition(needs_start=True, try_s=30)


def test_only_one_start_may_be_late():
    limit = TimeLimit(1, lambda: 0)
    limit.note_job(3, has_started=True)
    limit.allow_repetition(needs_start=True)
    limit.allow_repetition(needs_start=False)
    with pytest.raises(OutOfTime):
        limit.allow_repetition(needs_start=True)
