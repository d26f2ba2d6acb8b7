"""The situations of a search of real servers, and the rounds that it plans for each start."""

from collections import Counter
from itertools import count
from typing import ClassVar
from unittest.mock import Mock

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.plan.plan import PlanError, program_of
from stormcellar.harness.one_run.analysis.evidence import OF_CLOCK, Evidence
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.model.coverage import Coverage, RoundRecord
from stormcellar.harness.servers.report import summary
from stormcellar.harness.servers.strategies.rounds.first_pass import AT_LEADER
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from tests.support.diary import DIARY, Diary
from tests.support.planning import PretendedSearch
from tests.support.seeds import seeds

ETCD = {"system": "etcd", "cluster": "netns", "seed": 1}
OF_DIARY = {"system": DIARY, "cluster": "netns", "seed": 1}


class LazySets(Diary):
    survives: ClassVar = {"power": {"set": False}}


class Hasty(Diary):
    search_timeouts: ClassVar = {"election_ms": 400}


def search(given, runs, outcome=lambda plan: {}):
    pretended = PretendedSearch(given, runs, outcome)
    return pretended.planner, pretended.coverage, pretended.starts


def reads_clock(plan):
    return {"evidence": Evidence(faults={"clock": True})}


def situations(starts):
    return [part for case in starts for plan in case.plans for part in plan.program.parts]


def test_named_situation_is_the_only_one():
    _, _, (rounds,) = search({**ETCD, "situation": "kill:same after pause:one"}, 1)
    assert {plan.situation for plan in rounds.plans} == {"kill:same after pause:one"}


def test_first_pass_has_both_timings():
    _, _, starts = search({**ETCD, "nodes": ("n1", "n2", "n3"), "faults": ("kill",)}, 1)
    assert {"kill:primary", "kill:primary briefly"} <= set(map(text_of, situations(starts)))


@pytest.mark.slow
@pytest.mark.parametrize(("options", "has_chains"), [({}, True), ({"workload": "watch"}, False)])
def test_chains_can_be_read_between(options, has_chains):
    _, _, starts = search({**ETCD, "nodes": ("n1", "n2", "n3"), **options}, 3)
    chains = [plan for case in starts for plan in case.plans if plan.program.is_chain]
    assert bool(chains) == has_chains
    assert all(catalog.asked_for(plan)[0].reads_between_faults for plan in chains)


def test_seed_decides_the_order():
    firsts = {
        RoundPlanner(space_of(OF_DIARY), Coverage()).plan(seed, most=1).plans[0].situation
        for seed in range(4)
    }
    assert len(firsts) > 1


@pytest.mark.slow
def test_starts_cover_each_fault():
    given = {**ETCD, "nodes": ("n1", "n2", "n3")}
    planner, coverage, starts = search(given, 3, reads_clock)
    assert not planner.is_in_first_pass(False)
    assert summary.not_reached(planner, coverage)[1:] == []
    tried = {
        move.fault.name for each in coverage.programs if len(each.injections) == 1 for move in each.injections
    }
    assert {FaultSpec.parse(form).name for form in space_of(given).menu} <= tried
    for rounds in starts:
        assert len({(plan.nodes, plan.set) for plan in rounds.plans}) == 1
        assert [plan.round for plan in rounds.plans] == list(range(len(rounds.plans)))
        assert (rounds.plans[-1].situation, rounds.rereads) == ("kill:all", True)
        assert not [plan for plan in rounds.plans[:-2] if "disk:full" in plan.situation], "a node may exit"
        assert ("election_ms=400" in rounds.plans[0].set) == (rounds.plans[0].op_timeout_s == 1)
    assert "election_ms=400" in starts[0].plans[0].set


@pytest.mark.slow
@pytest.mark.parametrize("stalls", [True, False])
def test_impossible_progress_is_not_awaited(stalls):
    given = {**ETCD, "nodes": ("n1", "n2", "n3"), "faults": ("pause",)}
    _, coverage, (_, _, second) = search(given, 3, lambda plan: {"has_stalled": stalls})
    hurried = [text_of(each) for each in situations([second]) if "wait moment" in text_of(each)]
    assert bool(hurried) == stalls
    assert not [text for text in hurried if "primary" in text]
    assert not [name for name in coverage.by_situation if "wait" in name]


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
def test_faults_without_effect_are_given_up():
    def outcome(plan):
        is_clock = not set(plan.faults).isdisjoint(OF_CLOCK)
        has_effect = not is_clock and "clients" not in plan.faults
        evidence = Evidence(faults=dict.fromkeys(plan.faults, has_effect), ignores_clock=is_clock)
        return {"is_reached": has_effect, "has_effect": has_effect, "evidence": evidence}

    planner, coverage, starts = search(OF_DIARY, 5, outcome)
    faults = Counter(fault for rounds in starts for plan in rounds.plans for fault in plan.faults)
    assert sum(faults[name] for name in OF_CLOCK) == 1
    assert coverage.of("clients alone").rounds == 2
    assert not [plan for plan in starts[-1].plans if "clients" in plan.faults]
    (line,) = summary.not_reached(planner, coverage)[1:]
    assert line.startswith("given up")
    assert "clients alone" in line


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
    earlier = dict.fromkeys(RoundPlanner(space_of(OF_DIARY), Coverage()).singles, 9) | {"pause alone": 0}
    planner = RoundPlanner(space_of(OF_DIARY), Coverage(), earlier)
    assert planner.plan(1, most=1).plans[0].situation == "pause alone"


def test_unknown_timeout_is_refused():
    with pytest.raises(PlanError, match="search_timeouts has 'election_ms'"):
        search({**OF_DIARY, "system": f"{__name__}:Hasty"}, 1)


def test_impossible_faults_end_the_planning(monkeypatch):
    drawn = Mock(side_effect=PlanError("no workload fits"))
    monkeypatch.setattr("stormcellar.harness.servers.strategies.rounds.planner.drawn", drawn)
    planner = RoundPlanner(space_of({**OF_DIARY, "faults": ("kill", "pause")}), Coverage())
    with pytest.raises(PlanError, match="no workload fits"):
        planner.plan(1)
    assert drawn.call_count <= 4, "each fault is tried in a chain, and then alone"


@pytest.mark.parametrize(
    ("situation", "at_step", "text"),
    [
        ("kill:primary, held long", "", "kill:primary"),
        ("kill alone", "step:hold=sync.log then again", "kill alone with step:hold=sync.log then again"),
        ("kill with step:hold=sync.log", "step:hold=sync.log", "kill with step:hold=sync.log"),
    ],
)
def test_rounds_of_0_5_have_programs(situation, at_step, text):
    usual = {"seed": 1, "workload": "set", "level": "", "status": "valid", "seconds": 1.0}
    assert RoundRecord(situation=situation, at_step=at_step, **usual).program == program_of(text)


@pytest.mark.parametrize("seed", seeds(4))
def test_first_rounds_aim_at_the_leader(seed):
    case = RoundPlanner(space_of({**ETCD, "seed": seed}), Coverage()).plan(seed, most=3)
    assert [plan.situation for plan in case.plans[:3]] == list(AT_LEADER)


@pytest.mark.slow
def test_some_cases_have_vendors_timeouts():
    given = {**ETCD, "system": "redis", "nodes": ("n1", "n2", "n3"), "faults": ("kill", "pause")}
    _, _, starts = search(given, 3)
    assert ["down_after_ms=30000" in case.plans[0].set for case in starts] == [False, True, False]
    assert [plan.situation for plan in starts[1].plans] == ["kill:primary"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_each_trait_has_an_early_sequence(seed):
    planner, _, starts = search({**ETCD, "seed": seed}, 2, reads_clock)
    grammar = planner.grammars[False]
    paired = {grammar.trait_of_pair(each) for each in situations(starts)}
    assert paired >= set(map(grammar.trait, grammar.faults))
    assert sum(len(each.injections) > 1 for each in situations(starts[:1])) >= 3


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_only_light_situations_are_chained(seed):
    planner, _, starts = search({**ETCD, "seed": seed}, 5, reads_clock)
    chains = [plan for case in starts for plan in case.plans if plan.program.is_chain]
    assert len(chains) >= 8
    for plan in chains:
        assert plan.concurrency == 3 * len(plan.nodes)
        assert not [fault for fault in plan.faults if fault.startswith(("delay", "disk:full", "files"))]
        assert sum(map(planner.grammars[False].may_lose_data, plan.program.parts)) <= 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{"accept": ("set: lost",)}, {"time_limit_s": 5.0}, {"situation": "kill"}]
)
def test_some_options_rule_chains_out(options):
    _, _, starts = search({**OF_DIARY, **options}, 1)
    assert not [plan for plan in starts[0].plans if plan.program.is_chain]


@pytest.mark.slow
def test_failed_chain_is_split():
    def outcome(plan):
        return {"status": "invalid"} if "pause" in plan.faults else {}

    given = {**OF_DIARY, "faults": ("kill", "pause", "restart:graceful")}
    _, coverage, (first, second) = search(given, 2, outcome)
    chain = next(plan.program for plan in first.plans if plan.program.is_chain and "pause" in plan.faults)
    assert set(chain.parts) <= {plan.program for plan in (*first.plans, *second.plans)}
    assert coverage.of("pause alone").failed
    assert coverage.of("kill alone").reached
    assert not coverage.of("kill alone").failed


def test_users_chain_is_one_situation():
    text = "kill alone, then pause alone"
    planner, _, (rounds,) = search({**OF_DIARY, "situation": text}, 1)
    assert {plan.situation for plan in rounds.plans} == {text} == planner.singles.keys()


@pytest.mark.slow
@pytest.mark.parametrize(("situation", "is_held"), [("pause alone", True), ("restart:rolling alone", False)])
def test_only_lasting_faults_are_held(situation, is_held):
    _, _, starts = search({**OF_DIARY, "situation": situation}, 3)
    assert any(plan.fault_interval_s > 1 for case in starts for plan in case.plans) == is_held


def test_depth_waits_for_both_passes():
    search = PretendedSearch(ETCD, 0, reads_clock)
    for seed in count(1):
        if not search.planner.is_in_first_pass(is_alone=True):
            break
        search.play(seed, is_alone=True)
    assert search.planner.is_in_first_pass(is_alone=False)
    assert max(len(program.injections) for program in search.coverage.programs) == 1
