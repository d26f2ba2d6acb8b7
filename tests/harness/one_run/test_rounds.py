"""Several rounds on one start of a real server."""

import json

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.server_case import FILE, ServerCase, read_rounds, write_rounds
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.servers.model.coverage import record_of
from stormcellar.workloads.by_name import WORKLOADS
from tests.support.diary import DIARY

CALM = {"faults": (), "time_limit_s": 0.1, "min_operations": 20}
RESTART = {"faults": ("kill:all",), "time_limit_s": 0.5, "fault_interval_s": 0.2}


def diary_rounds(flaw, *options):
    common = {"system": DIARY, "cluster": "local", "set": (f"flaw={flaw}",), "rate": 200.0, "seed": 1}
    plans = [complete({**common, "round": number, **own}, ()) for number, own in enumerate(options)]
    return ServerCase(tuple(plans), rereads=True)


def play(rounds, folder, **options):
    with Tries(NAMES_ONLY) as tries:
        played = [
            (each, (folder / "nodes/n1.log").read_text())
            for each in play_rounds(rounds, tries, folder, **options)
        ]
    assert tries.starts == 1
    return zip(*played, strict=True)


@pytest.mark.real
@pytest.mark.slow
def test_rounds_share_one_start(tmp_path):
    played, logs = play(diary_rounds("none", CALM, {**CALM, "workload": "set"}, CALM, RESTART), tmp_path)
    assert [each.is_reread for each in played] == [False] * 4 + [True] * 3
    assert {each.trial.status for each in played if each.plan.round < 3} == {"valid"}
    assert not played[3].trial.is_failure
    assert ["settings" in log for log in logs] == [True, False, False, True, False, False, False]
    assert "login *" in (tmp_path / "cluster/nodes/n1.log").read_text()


@pytest.mark.real
@pytest.mark.slow
def test_damage_outlives_its_round(tmp_path):
    played, _ = play(diary_rounds("forgets", CALM, CALM, RESTART), tmp_path)
    assert [each.trial.is_failure for each in played] == [False, False, False, True]
    assert "kill" in {op.f for op in played[-1].summary.history}
    assert read_rounds(tmp_path) == played[-1].rounds
    assert [plan.round for plan in played[-1].rounds.only([]).plans] == [0, 2]


@pytest.mark.real
@pytest.mark.slow
def test_crash_ends_the_rounds(tmp_path):
    played, _ = play(diary_rounds("panics", CALM, CALM), tmp_path)
    assert [each.trial.cause for each in played] == ["crashes: panic: slice bounds out of range [N:]"]


@pytest.mark.real
@pytest.mark.slow
def test_early_end_still_reads_again(tmp_path):
    played, _ = play(diary_rounds("none", CALM, CALM, CALM), tmp_path, must_end=lambda: True)
    assert [(each.plan.round, each.is_reread) for each in played] == [(0, False), (2, False), (0, True)]


@pytest.mark.real
@pytest.mark.slow
def test_late_reading_is_not_valid(tmp_path):
    with Tries(NAMES_ONLY) as tries:
        rounds = play_rounds(diary_rounds("none", CALM, CALM), tries, tmp_path)
        assert [next(rounds).is_reread for _ in range(2)] == [False, False]
        with abandonment.when(lambda: True), pytest.raises(Overdue):
            next(rounds)


def keys_in_round(name, way, number):
    plan = Plan(system="any", workload=name, operations=way, offers=(), round=number)
    plan = replace(plan, promises={"linearizable": "linearizable"}, namespaces=5 if name == "dumps" else 0)
    workload = catalog.workload_of(plan)
    generator, keys = workload.generator(1), set()
    ctx = Context(0, (0,), (0,), {0: 0}, ("n1",))
    for count in range(300 if workload.renews_keys else 0):
        op, generator = generator.op(ctx._replace(rush=count % 2 == 0))
        keys.update(workload.keys(op))
    return keys


@pytest.mark.parametrize("name", [name for name in WORKLOADS if "Maelstrom" not in str(WORKLOADS[name])])
def test_rounds_have_fresh_keys(name):
    way = WORKLOADS[name].ways[0]
    first, second, third = [keys_in_round(name, way, number) for number in (0, 1, 11)]
    assert len(first | second | third) == len(first) + len(second) + len(third)


def test_fixed_keys_refuse_a_round():
    with pytest.raises(PlanError, match="always uses the same keys"):
        catalog.assemble(Plan(workload="lock", round=1))


def test_later_format_is_refused(tmp_path):
    write_rounds(tmp_path, ServerCase((Plan(), Plan(round=1))))
    (tmp_path / FILE).write_text(json.dumps({**json.loads((tmp_path / FILE).read_text()), "format": 99}))
    with pytest.raises(PlanError, match="format 99"):
        read_rounds(tmp_path)


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.needs("linux")
def test_chain_counts_steps_by_situation(tmp_path):
    chain = {"situation": "pause alone, then kill alone", "time_limit_s": 0.1, "fault_interval_s": 0.2}
    (played,), _ = play(replace(diary_rounds("none", chain), watches_steps=True), tmp_path)
    pause, kill = record_of(played).chained
    assert (played.trial.status, pause.is_reached, kill.is_reached) == ("valid", True, True)
    assert set() < pause.steps.keys() < kill.steps.keys(), "only the kill leads to a start"
