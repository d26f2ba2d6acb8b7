"""The reads between two faults, which keep the later one from hiding what the earlier one has damaged."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import INTERIM, NEMESIS, Op
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.fault import is_healed_at_once
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run.analysis import analyze
from stormcellar.harness.one_run.analysis.interim_verdicts import also_at_interims
from stormcellar.harness.one_run.analysis.reach import situation_at
from stormcellar.harness.one_run.analysis.run_checkers import checkers_of_run
from stormcellar.harness.one_run.analysis.summary import as_json
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.workloads.set import SetWorkload
from tests.support.replicated.cluster import Session
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import Described, play
from tests.support.replicated.system import Entry, System
from tests.support.replicated.truth import truth_of

ONCE = {"time_limit_s": 0.1, "fault_interval_s": 0.4, "rate": 20.0, "concurrency": 6}
"""The second client of each node only reads, so that each node gets reads during each fault."""
CHAIN = {**ONCE, "situation": "compact:primary, then restart:rolling"}
SAFE = Design(timeout_s=1, waits_s=NEVER)
DROPPING = Design(timeout_s=1, waits_s=NEVER, compaction="drops from memory")


def read_between(run, earlier, later):
    """The keys that were read between two faults."""
    reads = [op for op in run.history if op.final == INTERIM and op.type == "ok"]
    return {op.key for op in reads if earlier.healed_s < op.time / 1e9 < later.intended_s}


def written_before(run, entry):
    return {op.key for op in run.history if op.f in ("add", "write") and op.time / 1e9 < entry.healed_s}


@pytest.mark.parametrize("repair", ["restart:rolling", "kill:primary", "kill:primary briefly"])
def test_restart_hides_no_damage(tmp_path, repair):
    run = play(DROPPING, tmp_path, **ONCE, situation=f"compact:primary, then {repair}").run
    assert (run.status, str(run.verdict.cause)) == ("invalid", "set: lost")
    shown_s = run.verdict.parts[0].details["first_shown_s"]["lost"]
    assert situation_at(run.plan.program, run.entries, shown_s) == "compact:primary"


@pytest.mark.parametrize("workload", ["set", "register"])
@pytest.mark.parametrize("clients", ["own node", "ask each time"])
@pytest.mark.parametrize(
    "options",
    [CHAIN, {**ONCE, "situation": "pause:primary", "time_limit_s": 20.0}],
    ids=["chain", "repeated"],
)
def test_each_key_is_read_between(tmp_path, workload, clients, options):
    design = Design(timeout_s=1, waits_s=NEVER, clients=clients)
    run = play(design, tmp_path, workload=workload, **options).run
    assert run.status == "valid"
    assert len(run.entries) > 1
    for earlier, later in pairwise(run.entries):
        assert read_between(run, earlier, later) >= written_before(run, earlier)


def test_single_situation_reads_once(tmp_path):
    run = play(SAFE, tmp_path, **ONCE, situation="kill:primary").run
    assert not any(op.final == INTERIM for op in run.history)


def test_aimed_faults_follow_reads(tmp_path):
    run = play(SAFE, tmp_path, faults=("kill:primary",), time_limit_s=1.0).run
    earlier, later = run.entries[-2:]
    assert read_between(run, earlier, later) >= written_before(run, earlier)


@pytest.mark.slow
def test_reading_is_no_outage(tmp_path):
    design = Design(timeout_s=1, waits_s=NEVER, cold_read_s=2)
    run = play(design, tmp_path, **ONCE, situation="compact:primary, then kill:primary").run
    (failover,) = run.reactions.failovers
    assert failover.refused_s < failover.took_s + 1


@pytest.mark.slow
def test_unread_keys_are_not_green(tmp_path, monkeypatch):
    """Between the compaction and the restart, the first key cannot be read."""
    read = Session._read

    async def refusing(session, server, shard, key, sent_s):
        if server.dropped and key == server.log[0].key:
            raise Refused("it is being compacted")
        return await read(session, server, shard, key, sent_s)

    monkeypatch.setattr(Session, "_read", refusing)
    monkeypatch.setattr(System, "compact", lambda system, node: node.dropped.add(Entry(0)))
    played = play(SAFE, tmp_path, **CHAIN)
    assert truth_of(played).is_sound
    assert played.run.status == "unknown"


def test_workload_without_them_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(SetWorkload, "reads_between_faults", False)
    run = play(DROPPING, tmp_path, **CHAIN).run
    assert any("only read at the end" in note for note in run.notes)


def test_description_as_object_is_read_between():
    definition = Definition(system=Described)
    workload, _ = catalog.asked_for(complete({}, (), definition), definition)
    assert workload.reads_between_faults


def test_quick_restart_comes_first_without_reads(tmp_path, monkeypatch):
    monkeypatch.setattr(SetWorkload, "reads_between_faults", False)
    run = play(SAFE, tmp_path, faults=("kill",), time_limit_s=5.0).run
    assert [is_healed_at_once(entry.value) for entry in run.entries[:2]] == [True, False]
    assert not is_healed_at_once(run.entries[-1].value)
    assert run.status == "valid"


@pytest.mark.parametrize(
    ("promise", "status"), [("linearizable", Status.INVALID), ("eventual", Status.UNKNOWN)]
)
def test_schedule_awaits_no_convergence(promise, status):
    """The interim read lacks an element, which at a weak level may only be late."""
    add, read = Op(process=0, f="add", key="s", value=1), Op(process=0, f="read", key="s", final=INTERIM)
    events = [add, replace(add, type="ok"), read, replace(read, type="ok", value=[])]
    events += [replace(read, final=False), replace(read, type="ok", value=[1], final=False)]
    history = [replace(op, index=index, time=index * 10**9) for index, op in enumerate(events)]
    plan = Plan(schedule="schedule.jsonl", level="own", promises={"own": promise})
    (checker,) = also_at_interims(plan, [SetAtEnd()], ["set"], history, [FaultEntry("kill", "kill", {}, 3.5)])
    assert checker.check(history).status is status


def test_check_judges_interim_reads(tmp_path):
    history = list(play(DROPPING, tmp_path, **CHAIN).run.history)
    assert Status.INVALID in [each.check(history).status for each in checkers_of_run(tmp_path, history)]


def test_failed_interim_reads_are_unknown(tmp_path, monkeypatch):
    """The only client belongs to the deposed leader, and the checkers are content with the final reads."""
    monkeypatch.setattr(analyze, "also_at_interims", lambda plan, checkers, *rest: checkers)
    options = {"faults": ("kill:primary",), "time_limit_s": 4.0, "concurrency": 1, "recovery_limit_s": 5.0}
    run = play(SAFE, tmp_path, **options).run
    assert [part.checker for part in run.verdict.parts if part.status is Status.UNKNOWN] == ["unread"]


def test_schedule_of_faults_is_no_replay(tmp_path):
    """Its clients are random, so it needs its final reads, also when it is judged again."""
    first = play(SAFE, tmp_path / "first", **ONCE, situation="pause:n3").run
    schedule = tmp_path / "faults.jsonl"
    append_lines(schedule, *[op for op in first.history if op.process == NEMESIS])
    run = play(SAFE, tmp_path / "run", faults=("pause",), schedule=str(schedule), time_limit_s=5.0).run
    RunDir(run.run_dir).write_results(as_json(run))
    without_end = [op for op in run.history if not op.final]
    assert "unread" in [checker.name for checker in checkers_of_run(run.run_dir, without_end)]
    assert RunDir(run.run_dir).read_results(RecordedRun).is_replay is False
