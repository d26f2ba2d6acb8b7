"""Faults that wait for a failover, on the model of a replicated system."""

from itertools import pairwise

import pytest

from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.notes import Awaiting
from stormcellar.harness.core.plan.plan import PlanError, replay_command
from stormcellar.harness.core.runner import pacing
from stormcellar.harness.core.runner.pacing import GENEROUS_NS, PATIENCE_NS, REACTION_NS, FailoverTimes
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from tests.support.replicated import playing
from tests.support.replicated.cluster import ModelCluster
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import Described, play
from tests.support.replicated.system import System
from tests.support.replicated.truth import truth_of
from tests.support.seeds import seeds

ISOLATED = {"situation": "partition:isolate@primary", "time_limit_s": 0.1, "fault_interval_s": 0.4}
RANDOM = {
    "faults": ("partition", "kill"),
    "time_limit_s": 20.0,
    "fault_interval_s": 10.0,
    "fixed_timing": False,
}
SLOW = Design(timeout_s=30)
SAFE = Design(timeout_s=1, waits_s=NEVER)
WITHOUT_ELECTIONS = Design(timeout_s=NEVER)


class Fixed(Described):
    has_failover = False


def run_on(design, folder, description=None, **options):
    options = options if "situation" in options else {**RANDOM, **options}
    return play(design, folder, description, **{"workload": "set-full", **options}).run


def keep_times(monkeypatch, times):
    """Lets all runs share what they have learned, as the rounds on one cluster do."""
    monkeypatch.setattr(pacing, "FailoverTimes", lambda: times)


def held_s(entry):
    return entry.healed_s - entry.applied_s


@pytest.mark.parametrize("failover_s", [0.5, 30])
@pytest.mark.parametrize(("waits_s", "status"), [(0, "invalid"), (NEVER, "valid")])
def test_situation_lasts_until_takeover(tmp_path, failover_s, waits_s, status):
    run = run_on(Design(timeout_s=failover_s, waits_s=waits_s), tmp_path, **ISOLATED)
    assert run.status == status
    assert failover_s - 0.2 < run.reactions.failovers[0].took_s < held_s(run.entries[0])


@pytest.mark.parametrize("fixed_timing", [False, True])
def test_final_reads_await_one_leader(tmp_path, fixed_timing):
    """All clients stay with the deposed primary, which has their writes until it steps down."""
    design = Design(timeout_s=2, clients="shared cache", lingers_s=8, names_server=False)
    played = play(design, tmp_path, **ISOLATED, fixed_timing=fixed_timing)
    (failover,) = played.run.reactions.failovers
    assert played.run.status == "invalid"
    assert failover.lost == truth_of(played).lost


@pytest.mark.parametrize("holds_s", [0, 0.1])
def test_acknowledgements_show_the_leader(tmp_path, holds_s):
    design = Design(timeout_s=30, waits_s=NEVER, holds_s=holds_s, primaries="none", names_server=False)
    run = run_on(design, tmp_path, **{**ISOLATED, "situation": "kill:n1"})
    (failover,) = run.reactions.failovers
    assert failover.leader == "n1"
    assert 29.5 < failover.took_s < 31


def test_follower_causes_no_wait(tmp_path):
    design = Design(holds_s=0.1, primaries="none", names_server=False)
    run = run_on(design, tmp_path, **{**ISOLATED, "situation": "kill:n2"})
    assert held_s(run.entries[0]) < PATIENCE_NS / 1e9
    assert (run.reactions.failovers, run.warnings) == ((), [])


@pytest.mark.slow
def test_generous_wait_comes_once(tmp_path, monkeypatch):
    keep_times(monkeypatch, FailoverTimes())
    first, second = (run_on(WITHOUT_ELECTIONS, tmp_path / name, **ISOLATED) for name in "ab")
    assert held_s(first.entries[0]) >= GENEROUS_NS / 1e9
    assert held_s(second.entries[0]) < PATIENCE_NS / 1e9 + 6
    assert (first.status, first.reactions.waited_in_vain) == ("valid", True)
    assert "has_failover = False" in first.warnings[0]


def test_quick_kill_leaves_partition_its_time(tmp_path, monkeypatch):
    keep_times(monkeypatch, FailoverTimes({"kill": 500_000_000}))
    run = run_on(SLOW, tmp_path, **ISOLATED)
    assert run.reactions.milestones.failovers == 1


def test_fixed_primary_is_not_awaited(tmp_path):
    run = run_on(WITHOUT_ELECTIONS, tmp_path, Fixed, **ISOLATED)
    assert held_s(run.entries[0]) < PATIENCE_NS / 1e9 + 6
    assert (run.status, run.warnings) == ("valid", [])


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6))
def test_random_faults_cause_failovers(tmp_path, seed):
    run = run_on(SLOW, tmp_path, seed=seed)
    assert run.status == "invalid"
    assert {failover.fault for failover in run.reactions.failovers} == {"partition", "kill"}
    assert max(map(held_s, run.entries)) < 45


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6))
def test_next_fault_waits_for_service(tmp_path, seed):
    run = run_on(Design(timeout_s=5, waits_s=NEVER, start_s=12), tmp_path, seed=seed, time_limit_s=60.0)
    assert run.status == "valid"
    acknowledged_s = [op.time / 1e9 for op in run.history if (op.type, op.f) == ("ok", "add")]
    for earlier, later in pairwise(run.entries):
        assert any(earlier.applied_s < at_s <= later.intended_s for at_s in acknowledged_s)


def test_fixed_timing_waits_for_nothing(tmp_path):
    run = run_on(SLOW, tmp_path, faults=("partition:isolate@primary",), fixed_timing=True)
    assert max(map(held_s, run.entries)) < 8
    assert run.status == "valid"
    assert "leave out --fault-interval" in run.warnings[0]


def test_haste_gets_its_advice(tmp_path):
    options = {"faults": ("kill:all",), "fixed_timing": True, "fault_interval_s": 2.0, "min_ok": 0.2}
    run = run_on(Design(timeout_s=30, start_s=10), tmp_path, **options)
    assert run.status == "vacuous"
    assert "no time to recover" in run.reason
    assert "--fault-interval" in run.reason


def test_late_fault_is_still_held(tmp_path, monkeypatch):
    async def slow_roles(cluster, roles=ModelCluster.roles):
        await cluster.sleep(1.5)
        return await roles(cluster)

    monkeypatch.setattr(ModelCluster, "roles", slow_roles)
    options = {"faults": ("partition:isolate@primary",), "fixed_timing": True, "time_limit_s": 1.0}
    run = run_on(Design(timeout_s=1), tmp_path, **options)
    assert held_s(run.entries[0]) >= 2.5
    assert run.status == "invalid"


@pytest.mark.parametrize(
    ("situation", "first"),
    [("kill:n2; kill:others; heal kill:n2", ["n2"]), ("kill:all; heal kill:n1+n3", ["n1", "n3"])],
)
def test_named_nodes_return_first(tmp_path, situation, first):
    run = run_on(SAFE, tmp_path, **{**ISOLATED, "situation": situation})
    starts = [op.value["nodes"] for op in run.history if op.process == NEMESIS and op.f == "start"]
    assert starts[0] == first
    assert all(entry.healed_s for entry in run.entries)


def test_target_names_earlier_injection(tmp_path):
    situation = "kill:replica; kill:others; heal kill:replica"
    run = run_on(SAFE, tmp_path, **{**ISOLATED, "situation": situation})
    start = next(op for op in run.history if op.f == "start")
    assert start.value["nodes"] == run.entries[0].value["nodes"]


@pytest.mark.parametrize(
    ("given", "is_fixed", "printed"),
    [
        ({}, False, ""),
        ({"fault_interval_s": 7.0}, True, ""),
        ({"fault_interval_s": 7.0, "situation": "kill"}, False, ""),
        ({"fault_interval_s": 5.0}, True, "--fixed-timing"),  # the description's own interval
        ({"fault_interval_s": 7.0, "fixed_timing": False}, False, "--no-fixed-timing"),
    ],
)
def test_own_interval_fixes_timing(given, is_fixed, printed):
    plan = complete({"system": "etcd", **given}, ())
    assert plan.fixed_timing is is_fixed
    assert "".join(word for word in replay_command(plan).split() if "timing" in word) == printed


@pytest.mark.parametrize("system", ["store", "postgresql"])
def test_limit_needs_a_failover(system):
    with pytest.raises(PlanError, match="--failover-limit is only for"):
        complete({"system": system, "failover_limit_s": 5.0}, ()).validate()


@pytest.mark.parametrize(("fault", "between"), [("kill", ";"), ("pause", ";"), ("kill", ", then")])
def test_second_fault_hits_the_successor(tmp_path, fault, between):
    situation = f"{fault}:primary{between} {fault}:primary"
    run = run_on(SAFE, tmp_path, **{**ISOLATED, "situation": situation})
    first, second = run.entries
    assert run.status == "valid"
    assert second.value["nodes"] == [run.reactions.failovers[0].successor] != first.value["nodes"]
    assert (first.healed_s > second.healed_s) == (between == ";")


def test_second_fault_needs_a_successor(tmp_path):
    run = run_on(WITHOUT_ELECTIONS, tmp_path, **{**ISOLATED, "situation": "pause:primary; pause:primary"})
    first, second = run.entries[:2]
    assert f"no node besides {first.value['nodes'][0]} is primary" in second.error
    assert second.applied_s is None


def test_hindered_leader_is_awaited(tmp_path, monkeypatch):
    """The leader gives up its role when it has missed a peer for twenty seconds."""

    def advance(system, until_s, advance=System.advance):
        leader = system.nodes["n1"]
        if leader.leads and system.faulted_s and not system.elections and until_s > system.faulted_s + 20:
            leader.leader, leader.log = "", []
        advance(system, until_s)

    monkeypatch.setattr(System, "advance", advance)
    run = run_on(SAFE, tmp_path, **{**ISOLATED, "situation": "partition:bridge@primary"})
    (row,) = run.incidents
    assert row.changes[0].at_s < row.injections[0].healing_s
    assert 20 < held_s(run.entries[0]) < REACTION_NS / 1e9


def test_missing_reaction_is_no_gap(tmp_path):
    run = run_on(SAFE, tmp_path, **{**ISOLATED, "situation": "partition:bridge@primary"})
    assert held_s(run.entries[0]) >= REACTION_NS / 1e9
    assert (run.status, run.reactions.unreached) == ("valid", "")
    assert Awaiting.SUCCESSOR not in [note.event for note in run.typed_notes]


def test_slow_successor_is_awaited(tmp_path):
    run = run_on(Design(timeout_s=1, waits_s=NEVER, warm_up_s=12), tmp_path, **ISOLATED)
    assert 12 < run.incidents[0].took_s < held_s(run.entries[0])


def test_leaders_are_sampled_without_setups(tmp_path, monkeypatch):
    monkeypatch.setattr(playing, "ModelCluster", type("Plain", (ModelCluster,), {"server_setups": None}))
    assert run_on(SAFE, tmp_path, **ISOLATED).incidents[0].leaders == ("n1", "n2")
