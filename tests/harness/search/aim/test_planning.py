"""The planner of a scenario and the phase of the aimed tries, against a scripted application."""

import pytest

from stormcellar import Scenario, operation
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.definitions.scenario.declarations import marked_methods
from stormcellar.harness.one_run.report.search_notes import Unfinished
from stormcellar.harness.search.aim.attempts import PARTS, FaultKind
from stormcellar.harness.search.aim.planner import Allowed
from stormcellar.harness.search.aim.scenarios import ScenarioPlanner
from stormcellar.harness.search.aim.search import AimedTries
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.search.player import Player
from tests.support.scripted_tries import SECOND, ScriptedExaminer, ScriptedTries, trial
from tests.support.steps import step

STATEMENTS = {
    "buy": ["SELECT stock FROM items", "UPDATE items SET stock = 1"],
    "refill": ["UPDATE items SET stock = stock + 5"],
    "visit": ["INSERT INTO visits VALUES (1)"],
}


class Shop(Scenario):
    @operation
    def buy(self): ...
    @operation
    def refill(self): ...
    @operation
    def visit(self): ...


def statements(case, op):
    has_error = op.f == "buy" and "reset" in case.plan.faults
    return [*STATEMENTS[op.f], "DELETE FROM carts"] if has_error else STATEMENTS[op.f]


def searched(
    judge=lambda *_: trial(), parts=PARTS, faults=("reset", "kill"), repeats=True, runs=None, done=()
):
    planner = ScenarioPlanner(marked_methods(Shop), Allowed(parts, faults, 2), seed=1)
    aimed, tries = AimedTries(Plan(), planner, Budget(runs), done), ScriptedTries(judge, statements)
    search = Search([aimed], Player(tries), ScriptedExaminer(lambda _: repeats), most=10)
    search.run()
    return aimed, tries, [finding.record for finding in search.findings]


def attempts(aimed, *parts):
    return [attempt for attempt in aimed.planner.attempts.values() if attempt.part in parts]


def is_hold(case):
    return not case.plan.faults and any(turn.step for turn in case.turns)


def test_only_conflicts_are_held():
    aimed, _, _ = searched(parts=["twins", "holds"])
    subjects = {attempt.subject for attempt in attempts(aimed, "twins", "holds") if attempt.subject}
    assert subjects == {("buy", "buy"), ("buy", "refill")}
    assert aimed.is_finished
    assert aimed.planner.covered == aimed.planner.attempts.keys()


def test_skipped_fault_is_never_used():
    _, tries, _ = searched(faults=["reset"])
    assert {fault for case in tries.cases for fault in case.plan.faults} == {"reset"}


@pytest.mark.parametrize(("parts", "is_failed"), [(["steps", "variations"], True), (["steps"], False)])
def test_error_handler_gets_second_fault(parts, is_failed):
    _, tries, _ = searched(parts=parts)
    shapes = {turn.step.shape for case in tries.cases for turn in case.turns if turn.step}
    assert ("DELETE FROM carts" in shapes) is is_failed


def test_seed_gives_the_same_tries():
    assert searched()[1].cases == searched()[1].cases


def test_unfinished_tries_are_continued():
    whole, _, _ = searched(parts=["steps"])
    first, _, _ = searched(parts=["steps"], runs=2)
    assert any(isinstance(note, Unfinished) for note in first.notes())
    second, _, _ = searched(parts=["steps"], done=first.planner.covered)
    assert second.planner.covered == whole.planner.covered
    assert second.count == whole.count - len(first.planner.covered) < whole.count


@pytest.mark.parametrize("status", ["unknown", "invalid"])
def test_fresh_start_settles_a_doubt(status):
    aimed, _, found = searched(
        lambda case, is_fresh: trial(status if is_hold(case) and not is_fresh else "valid"), repeats=False
    )
    assert (found, aimed.unjudged) == ([], [])
    assert aimed.planner.covered >= {attempt.digest for attempt in attempts(aimed, "twins", "holds")}


@pytest.mark.parametrize("status", ["unknown", "invalid"])
def test_lasting_doubt_is_not_covered(status):
    aimed, _, found = searched(
        lambda case, _: trial(status if is_hold(case) else "valid"), ["holds"], repeats=False
    )
    assert (found, aimed.planner.covered) == ([], set())
    assert len(aimed.unjudged) == len(aimed.planner.attempts) > 0


def test_unrepeated_finding_is_named(monkeypatch):
    monkeypatch.setattr(ScenarioPlanner, "name_of", lambda self, cause: "race: stock")
    aimed, _, _ = searched(
        lambda case, is_fresh: trial("invalid" if is_hold(case) and not is_fresh else "valid"), repeats=False
    )
    assert sum("'race: stock'" in note for note in aimed.notes() if isinstance(note, str)) == 1


def test_first_failure_hides_no_other():
    def judge(case, _):
        broken = [rule for rule in ("a", "b") if is_hold(case) and f"rules: {rule}" not in case.plan.accept]
        return trial("invalid", broken[0]) if broken else trial()

    assert searched(judge, ["twins"])[2] == ["a", "b"]


class TwoWorkers(ScriptedTries):
    """Both workers poll, and from try to try they take turns at the job that follows each operation."""

    def play(self, case):
        tried = super().play(case)
        sent = [(worker, "SELECT id FROM jobs", SECOND) for worker in ("worker1", "worker2")]
        worker = f"worker{1 + len(self.cases) % 2}"
        for op in tried.history:
            if op.type == "ok":
                sent.append((worker, "INSERT INTO parcels VALUES (1)", op.time + 1000))
        for sender, text, at in sent:
            own = step(text, sender=sender, operation=None, sent_ns=at, answered_ns=at)
            tried.recording.steps.append(own)
            tried.names.request(own)
        return tried


def faults_with_two_workers(statements):
    planner = ScenarioPlanner(
        marked_methods(Shop), Allowed(["steps"], ("reset", "kill", "restart"), 2), seed=1
    )
    aimed = AimedTries(Plan(), planner, Budget())
    Search([aimed], Player(TwoWorkers(statements=statements)), ScriptedExaminer()).run()
    return list(planner.attempts.values())


@pytest.mark.parametrize("fault", [FaultKind.CRASH, FaultKind.SHUTDOWN])
def test_job_of_either_worker_fails(fault):
    drafts = [attempt.draft for attempt in faults_with_two_workers(statements) if attempt.fault is fault]
    senders = {turn.step.sender for draft in drafts for turn in draft.turns if turn.step}
    assert "worker1 or worker2" in senders


def test_starts_need_no_own_change():
    subjects = {attempt.subject for attempt in faults_with_two_workers(lambda case, op: ())}
    assert {subject[1] for subject in subjects if subject[:1] == ("start",)} == {"worker1", "worker2"}
