"""The situations of a search of real servers, and the rounds that it plans for each start."""

from collections import Counter
from typing import ClassVar

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.plan.plan import PlanError, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.evidence import OF_CLOCK, Evidence
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.fuzz.server_space import OUTAGE_INTERVAL_S
from stormcellar.harness.search.servers import summary
from stormcellar.harness.search.servers.coverage import Coverage, RoundRecord, log_kinds
from stormcellar.harness.search.servers.planner import RoundPlanner
from stormcellar.harness.search.servers.situations import aims_of
from stormcellar.systems.etcd import Etcd
from tests.support.diary import DIARY, Diary

ETCD = {"system": "etcd", "cluster": "netns", "seed": 1}
OF_DIARY = {"system": DIARY, "cluster": "netns", "seed": 1}


class Fragile(Etcd):
    survives: ClassVar = {"power": False, "partition": False, "files:flip": True}


class LazySets(Diary):
    survives: ClassVar = {"power": {"set": False}}


class Hasty(Diary):
    search_timeouts: ClassVar = {"election_ms": 400}


def names(given):
    return [aim.name for aim in aims_of(space_of(given))]


def search(given, runs, outcome=lambda name, plan: {}):
    """Every round is reached, unless `outcome` says otherwise. Returns the rounds of each start."""
    coverage = Coverage()
    planner, starts = RoundPlanner(space_of(given), coverage), []
    for seed in range(1, runs + 1):
        if (rounds := planner.plan(seed)) is None:
            break
        starts.append(rounds)
        for number, name in planner.finish(seed).items():
            plan = rounds.plans[number]
            usual = {"seed": 1, "workload": "", "level": "", "status": "valid", "seconds": 3}
            fields = {"is_reached": True, "has_effect": True, **outcome(name, plan)}
            coverage.add(RoundRecord(situation=name, **usual, **fields))
    return planner, coverage, starts


def test_situations_cover_the_promises():
    space, listed = space_of(ETCD), names(ETCD)
    assert "wipe:other during partition:isolate@replica" in listed[:5]
    assert {"contention", "power-stall:restart alone", "pause:primary, held long"} <= set(listed)
    struck = {FaultSpec.parse(fault).name for aim in aims_of(space) for fault in aim.situation.faults}
    assert struck == {FaultSpec.parse(form).name for form in space.menu}


def test_single_node_comes_early():
    _, _, starts = search(ETCD, 2)
    assert starts[1].plans[0].situation == "power-stall:restart alone"
    assert len(starts[1].plans[0].set) < len(starts[0].plans[0].set), "it is nearer to the defaults"


def test_stalls_favour_sets():
    _, _, starts = search({**ETCD, "situation": "power-stall alone"}, 3)
    workloads = [plan.workload for rounds in starts for plan in rounds.plans]
    assert 2 * sum(workload.startswith("set") for workload in workloads) > len(workloads)


def test_unpromised_faults_have_no_situation():
    listed = names({**ETCD, "system": f"{__name__}:Fragile"})
    assert "files:flip@replica" in listed
    assert not [name for name in listed if "power" in name or "partition" in name or "wipe" in name]


def test_given_faults_limit_the_situations():
    listed = names({**ETCD, "nodes": ("a", "b", "c"), "faults": ("kill:all", "pause")})
    assert listed[:2] == ["kill:all", "pause"]
    assert {"pause:primary", "pause during kill:all"} <= set(listed)
    assert not {"contention", "kill:primary"} & set(listed)


def test_named_situation_is_the_only_one():
    _, _, (rounds,) = search({**ETCD, "situation": "kill:same after pause:one"}, 1)
    assert {plan.situation for plan in rounds.plans} == {"kill:same after pause:one"}


@pytest.mark.slow
def test_every_situation_gets_its_turn():
    planner, coverage, starts = search(ETCD, 24)
    assert summary.not_reached(planner, coverage)[1:] == []
    assert coverage.of("pause:primary").rounds > coverage.of("packets:loss").rounds
    for rounds in starts:
        assert len({(plan.nodes, plan.set) for plan in rounds.plans}) == 1
        assert [plan.round for plan in rounds.plans] == list(range(len(rounds.plans)))
        is_long = rounds.plans[0].fault_interval_s == OUTAGE_INTERVAL_S
        assert ("election_ms=400" in replay_command(rounds.plans[0])) != is_long
        faults = [fault for plan in rounds.plans for fault in plan.faults]
        assert faults[-1] in (("kill:all", "kill") if rounds.rereads else ("disk:full",))
        assert "disk:full" not in faults[:-1], "a node may rightly exit after it"


@pytest.mark.slow
def test_lost_workload_shares_no_cluster():
    _, _, starts = search({**OF_DIARY, "system": f"{__name__}:LazySets"}, 4)
    with_power = [rounds for rounds in starts if any("power" in plan.situation for plan in rounds.plans)]
    assert with_power
    assert "set" not in {plan.workload for rounds in with_power for plan in rounds.plans}


def test_fixed_keys_get_one_round():
    _, _, (rounds,) = search({**ETCD, "workload": "lock"}, 1)
    assert rounds.is_plain
    catalog.assemble(rounds.own_plan)


@pytest.mark.slow
def test_own_log_lines_bring_more_rounds():
    def outcome(name, plan):
        return {"log_kinds": (1, 2) if name == "pause alone" else (1,)}

    _, coverage, _ = search(OF_DIARY, 8, outcome)
    assert coverage.of("pause alone").rounds > coverage.of("power alone").rounds


@pytest.mark.slow
def test_faults_without_effect_are_given_up():
    def outcome(name, plan):
        is_clock = not set(plan.faults).isdisjoint(OF_CLOCK)
        has_effect = not is_clock and name != "reset alone"
        evidence = Evidence(faults=dict.fromkeys(plan.faults, has_effect), ignores_clock=is_clock)
        return {"is_reached": has_effect, "has_effect": has_effect, "evidence": evidence}

    planner, coverage, starts = search(OF_DIARY, 12, outcome)
    faults = Counter(fault for rounds in starts for plan in rounds.plans for fault in plan.faults)
    assert (sum(faults[name] for name in OF_CLOCK), faults["reset"]) == (1, 2)
    (line,) = summary.not_reached(planner, coverage)[1:]
    assert line.startswith("given up")
    assert "reset alone" in line


@pytest.mark.slow
def test_behaviours_of_known_causes_become_rare():
    def rounds_with(coverage):
        planner = RoundPlanner(space_of({**ETCD, "workload": "watch"}), coverage)
        plans = [plan for seed in range(1, 9) for plan in planner.plan(seed).plans]
        return Counter(name for plan in plans for name in plan.behaviours)

    coverage = Coverage()
    coverage.add_failure("watches: early-progress", ["progress-requests", "plain-requests"])
    assert rounds_with(coverage)["plain-requests"] > rounds_with(Coverage())["plain-requests"] / 2
    coverage.add_failure("watches: early-progress", ["progress-requests"])
    before, after = rounds_with(Coverage()), rounds_with(coverage)
    assert after["progress-requests"] < before["progress-requests"] / 2
    assert after["plain-requests"] == before["plain-requests"]


def test_earlier_searches_count():
    planner = RoundPlanner(space_of(OF_DIARY), Coverage(), {"power-stall:restart alone": 9})
    assert planner.plan(1).plans[0].situation == "contention alone"


def test_unknown_timeout_is_refused():
    with pytest.raises(PlanError, match="search_timeouts has 'election_ms'"):
        search({**OF_DIARY, "system": f"{__name__}:Hasty"}, 1)


def test_log_kinds_ignore_numbers(tmp_path):
    run_dir = RunDir(tmp_path)
    run_dir.nodes.mkdir()
    (run_dir.nodes / "n1.log").write_text("12:00 sent 7 to a3f9\n12:01 sent 8 to 77b0\nlost the leader\n")
    assert len(log_kinds(run_dir)) == 2
