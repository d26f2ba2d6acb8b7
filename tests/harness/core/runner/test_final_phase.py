"""Final reads that take long or are interrupted, and waits that expire, on the model of a system."""

import pytest

from stormcellar.checkers.notes import Awaiting, WaitExpired
from stormcellar.harness.core.runner import run as runner
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import Described, play

CALM = {"faults": (), "time_limit_s": 10.0, "concurrency": 3}
ONCE = {"workload": "set-full", "time_limit_s": 0.1, "fault_interval_s": 0.4, "recovery_limit_s": 10.0}
SLOW = Design(waits_s=NEVER, cold_read_s=4, holds_s=1)


class Fixed(Described):
    has_failover = False


def read_keys(run):
    return {op.key for op in run.history if (op.f, op.type) == ("read", "ok")}


def changed_keys(run):
    return {op.key for op in run.history if op.f != "read" and op.type == "ok"}


def expired(run):
    return {note.event for note in run.typed_notes if isinstance(note, WaitExpired)}


@pytest.mark.parametrize("description", [Described, Fixed])
@pytest.mark.parametrize("at_s", [8, 20], ids=["before the reads", "during the reads"])
def test_reads_continue_after_interruption(tmp_path, description, at_s):
    run = play(SLOW, tmp_path, description, interrupted_at_s=at_s, **CALM).run
    assert (run.status, run.interrupted_s is not None) == ("valid", True)
    assert read_keys(run) >= changed_keys(run)


def test_stop_on_violation_still_reads(tmp_path):
    run = play(SLOW, tmp_path, interrupted_at_s=8, **CALM, workload="register", stop_on_violation=True).run
    assert any(op.final and op.type == "ok" for op in run.history)


def test_stalled_reads_end_after_interruption(tmp_path):
    design = Design(timeout_s=NEVER, broken=("n1",))
    run = play(design, tmp_path, interrupted_at_s=5, situation="kill:n1").run
    assert (run.status, run.duration_s < 35) == ("unknown", True)
    assert Awaiting.END in expired(run)


def test_reads_continue_beyond_deadline(tmp_path, monkeypatch):
    monkeypatch.setattr(runner._Run, "_ending_s", 10.0)
    run = play(SLOW, tmp_path, Fixed, **CALM).run
    assert run.duration_s > 60
    assert (run.status, expired(run)) == ("valid", set())


def test_deadline_is_not_silent(tmp_path, monkeypatch):
    monkeypatch.setattr(runner._Run, "_ending_s", 1.0)
    run = play(SLOW, tmp_path, Fixed, **CALM, workload="register").run
    assert (run.status, expired(run)) == ("unknown", {Awaiting.END})


@pytest.mark.parametrize(
    ("design", "situation", "event"),
    [
        (Design(timeout_s=NEVER), "kill:primary", Awaiting.SUCCESSOR),
        (Design(timeout_s=1, warm_up_s=60, waits_s=NEVER), "kill:primary", Awaiting.FIRST_CHANGE),
        (Design(timeout_s=NEVER, restarts="as a follower"), "kill:primary briefly", Awaiting.PROGRESS),
        (Design(broken=("n3",)), "kill:n3, then pause:n2", Awaiting.SERVICE),
        (Design(timeout_s=1, waits_s=NEVER, lingers_s=NEVER), "pause:primary", Awaiting.ONE_LEADER),
    ],
)
def test_expired_wait_is_reported(tmp_path, design, situation, event):
    run = play(design, tmp_path, **ONCE, situation=situation).run
    assert event in expired(run)
    assert any("gave up waiting" in note for note in run.notes)


def test_random_fault_reports_its_wait(tmp_path):
    options = {"faults": ("kill:n3",), "time_limit_s": 40.0, "recovery_limit_s": 10.0}
    assert Awaiting.SERVICE in expired(play(Design(broken=("n3",)), tmp_path, **options).run)


@pytest.mark.parametrize(
    "options", [{**ONCE, "situation": "kill:primary"}, {"faults": ("kill", "partition")}]
)
def test_sound_system_expires_nothing(tmp_path, options):
    run = play(
        Design(timeout_s=1, waits_s=NEVER), tmp_path, **{**options, "time_limit_s": 8.0, "rate": 40.0}
    ).run
    assert (run.status, expired(run)) == ("valid", set())
