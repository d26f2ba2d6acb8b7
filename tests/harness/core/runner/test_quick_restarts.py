"""A killed leader that is restarted at once, on the model of a replicated system."""

import pytest

from stormcellar.harness.core.generators.recorded import invocations
from stormcellar.harness.core.interfaces.fault import is_healed_at_once
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.runner import pacing
from stormcellar.harness.core.runner.pacing import FailoverTimes
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import play

BRIEFLY = {"situation": "kill:primary briefly", "time_limit_s": 0.1, "fault_interval_s": 0.4}
FORGETFUL = Design(timeout_s=12, waits_s=NEVER, restarts="empty")
SAFE = Design(timeout_s=12, waits_s=NEVER)


@pytest.mark.parametrize(
    "text",
    [
        "kill:primary briefly",
        "kill briefly alone",
        "kill:primary briefly, then kill:primary",
        "kill:primary briefly with step:hold=sync.db",
        "kill:primary briefly with step:hold=sync.db then again",
    ],
)
def test_text_keeps_the_timing(text):
    program = parse_program(text)
    assert text_of(program) == text
    assert text_of(program.situation) == text.partition(" with ")[0]


@pytest.mark.parametrize("text", ["kill:other during pause:one briefly", "contention briefly"])
def test_only_one_fault_is_brief(text):
    with pytest.raises(ValueError, match="briefly"):
        parse_program(text)


@pytest.mark.parametrize(
    ("situation", "status"), [("kill:primary", "valid"), (BRIEFLY["situation"], "invalid")]
)
def test_empty_leader_erases_replicas(tmp_path, situation, status):
    assert play(FORGETFUL, tmp_path, **{**BRIEFLY, "situation": situation}).run.status == status


@pytest.mark.parametrize("fault", ["kill", "kill:primary", "kill:leader"])
def test_short_run_plays_both(tmp_path, fault):
    run = play(SAFE, tmp_path, faults=(fault,), time_limit_s=1.0).run
    assert (run.status, run.warnings) == ("valid", [])
    assert run.reactions.failovers
    (quick,) = [entry for entry in run.entries if is_healed_at_once(entry.value)]
    assert quick.value["nodes"] == [run.reactions.failovers[-1].successor]


def test_random_kills_find_the_loss(tmp_path):
    assert play(FORGETFUL, tmp_path, faults=("kill:primary",), time_limit_s=1.0).run.status == "invalid"


@pytest.mark.parametrize(
    "options", [{"faults": ("kill:replica",)}, {"faults": ("kill",), "fixed_timing": True}]
)
def test_own_choices_are_kept(tmp_path, options):
    run = play(SAFE, tmp_path, time_limit_s=5.0, **options).run
    assert not any(is_healed_at_once(entry.value) for entry in run.entries)


@pytest.mark.parametrize("restarts", ["as it was", "as a follower"])
def test_no_failover_is_expected(tmp_path, monkeypatch, restarts):
    times = FailoverTimes()
    monkeypatch.setattr(pacing, "FailoverTimes", lambda: times)
    run, system = play(Design(timeout_s=45, waits_s=NEVER, restarts=restarts), tmp_path, **BRIEFLY)
    assert (run.status, run.warnings, run.reactions.unreached) == ("valid", [], "")
    assert run.reactions.milestones.recoveries == 1
    assert [failover.is_forced for failover in run.reactions.failovers] == [False] * len(system.elections)
    assert times == FailoverTimes()


@pytest.mark.slow
def test_limit_only_judges_held_kill(tmp_path):
    options = {**BRIEFLY, "situation": "kill:primary briefly, then kill:primary", "failover_limit_s": 20.0}
    run = play(Design(timeout_s=12, waits_s=NEVER, start_s=2), tmp_path, workload="set-full", **options).run
    (failover,) = run.reactions.failovers
    assert run.status == "valid"
    assert failover.at_s > run.entries[0].healed_s


def test_recorded_schedule_keeps_the_mark(tmp_path):
    run = play(SAFE, tmp_path, **BRIEFLY).run
    (kill,) = [op for op in invocations(run.history, run.plan.concurrency) if op.f == "kill"]
    assert is_healed_at_once(kill.value)
