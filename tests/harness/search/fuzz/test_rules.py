"""A search's random settings yield to those of the user. The conflicts are spelled out here a second time,
so that the tests do not depend on the rules that they check."""

import random
import sys
from typing import ClassVar

import pytest
from msgspec.structs import replace

from stormcellar import Service
from stormcellar.harness.api.options import read_arguments
from stormcellar.harness.core.plan.plan import PlanError, node_names, replay_command
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.single_run import run_seed
from stormcellar.harness.search.fuzz.step_tries import step_tries
from stormcellar.harness.search.phase import Budget
from stormcellar.systems.store import Store
from tests.support.programs.raft import Raft
from tests.support.seeds import seeds

FIXABLE = {
    "set": [("commit=two-phase",), ("hints=false",), ("compare=false",), ("scrub=false",)],
    "repair": ["majority"],
    "level": ["one,sloppy", "quorum", "linearizable"],
    "workload": ["kv", "read-model"],
    "expect": ["linearizable", "causal"],
    "faults": [("membership", "kill"), ("membership:leave",), ("rot", "kill")],
    "nodes": [node_names(1), node_names(2), node_names(5)],
    "replication": [1, 2],
    "concurrency": [20],
    "op_timeout_s": [0.1],
    "world": [("latency=20",), ("jitter=3",)],
}
CALLS = {"read": lambda node, key: 0, "add": lambda node, key, amount: None}


class TwoLevels(Raft):
    levels: ClassVar = {"weak": "eventual", "strong": "linearizable"}


class OneClient(Raft):
    run: ClassVar = {**Raft.run, "concurrency": 1}


def conflicts(plan):
    """For each conflict in a plan of the store, the settings that a search could have chosen otherwise."""
    faults = {spec.name for spec in plan.fault_specs}
    is_two_phase, is_weak = "commit=two-phase" in plan.set, plan.level != "linearizable"
    is_crowded, is_hasty = plan.concurrency > 3, plan.op_timeout_s < 1
    slow = {
        "set": is_two_phase,
        "world": {"latency=3", "latency=20", "jitter=3"} & set(plan.world),
        "workload": plan.workload == "read-model",
    }
    loses_members = {"membership", "membership:wipe", "membership:replace"} & set(plan.faults)
    found = [
        ({"set", "repair"}, is_two_phase and plan.repair == "majority"),
        ({"set", "faults"}, is_two_phase and "membership" in faults),
        ({"set", "level"}, "hints=false" in plan.set and plan.level.endswith("sloppy")),
        ({"set", "level"}, "compare=false" in plan.set and is_weak),
        ({"level"}, plan.expect and is_weak),
        ({"faults", "nodes"}, "membership:leave" in plan.faults and len(plan.nodes) == plan.replication),
        ({"faults"}, "rot" in faults and plan.replication < 2),
        ({"faults"}, loses_members and plan.replication < 3),
        ({"concurrency"}, is_crowded and is_hasty),
        ({"world", "workload"}, slow["world"] and slow["workload"]),
        ({"world"}, is_hasty and any(text.startswith("loss") for text in plan.world)),
        *[({name, "concurrency"}, is_slow and is_crowded) for name, is_slow in slow.items()],
        *[({name}, is_slow and is_hasty) for name, is_slow in slow.items()],
    ]
    return [names for names, is_present in found if is_present]


def without_sizes(plan):
    """A search still varies these if the user gives other settings of the store."""
    return replace(
        plan, set=tuple(each for each in plan.set if each.split("=")[0] not in Store.search_settings)
    )


def plans(system, count=12, operations=None, **options):
    given, definition = read_arguments(system, operations, {"seed": 1, **options})
    return [drawn(given, 1 + number, None, definition)[0] for number in range(count)]


def aimed_plan(system, **options):
    given, definition = read_arguments(system, None, options)
    return step_tries(space_of(given, definition), Budget()).planner._plan


@pytest.mark.parametrize("seed", seeds(4))
def test_only_given_settings_conflict(seed):
    rng, checked = random.Random(seed), 0
    for _ in range(12):
        given = {name: rng.choice(FIXABLE[name]) for name in rng.sample(sorted(FIXABLE), rng.randint(1, 3))}
        try:
            earlier = drawn(given, rng.randrange(10**6))[0]
        except PlanError:  # such as --repair majority with one node
            continue
        for like in (None, None, earlier):
            plan = drawn(given, rng.randrange(10**6), like)[0]
            assert {name: getattr(without_sizes(plan), name) for name in given} == given
            assert all(names <= given.keys() for names in conflicts(plan)), replay_command(plan)
            checked += 1
    assert checked


@pytest.mark.slow
def test_two_phase_search_is_valid():
    given = {"workload": "list-append", "level": "linearizable", "set": ("commit=two-phase",)}
    assert run_seed({**given, "nodes": node_names(3), "seed": 204}, 204).status == "valid"


def test_conflicting_user_settings_are_kept():
    for plan in plans(None, 3, set="commit=two-phase", repair="majority", concurrency=20):
        assert (without_sizes(plan).set, plan.repair, plan.concurrency) == (
            ("commit=two-phase",),
            "majority",
            20,
        )
    (plan,) = plans(None, 1, faults="membership:leave", nodes=3)
    assert (plan.faults, plan.replication) == (("membership:leave",), 3)


def test_store_settings_count_by_value():
    assert {plan.level for plan in plans(None, workload="kv", set="compare=0")} == {"linearizable"}
    assert len({plan.level for plan in plans(None, workload="kv", set="compare=true")}) > 1
    assert {plan.repair for plan in plans(None, 40, set="commit=consensus")} == {"all", "majority"}
    assert {plan.repair for plan in plans(Store(commit="two-phase"), faults="kill")} == {"all"}


def test_shorter_timeout_only_spares_transactions():
    def has_delays(workload):
        tried = plans(None, workload=workload, level="linearizable", op_timeout=0.5)
        return any({"latency=3", "jitter=3"} & set(plan.world) for plan in tried)

    assert has_delays("register")
    assert not has_delays("list-append")


def test_read_models_get_no_delays():
    """Rebuilds that compete on a slow network run out of time, even without a fault."""
    assert not any(map(conflicts, plans(None, workload="read-model")))


def test_short_majority_run_has_fault():
    assert all(plan.faults for plan in plans(None, 3, repair="majority", time_limit=1))


def test_level_keeps_the_expectation():
    name = f"{__name__}:TwoLevels"
    assert {plan.level for plan in plans(name, expect="causal")} == {"strong"}
    assert {plan.level for plan in plans(name, expect="eventual")} == {"weak", "strong"}
    assert {plan.level for plan in plans(name, 3, expect="causal", level="weak")} == {"weak"}
    assert aimed_plan(name, expect="causal").level == "strong"


def test_programs_can_end_with_majority():
    tried = plans(Raft, 20, repair="majority")
    assert {"kill", "partition", "clock"} <= {spec.name for plan in tried for spec in plan.fault_specs}


def test_min_operations_means_no_faults():
    given = {"system": "tests.support.programs.raft:Raft", "min_operations": 40}
    assert {plan.faults for plan in plans(given["system"], 3, min_operations=40)} == {()}
    assert not space_of(given).owed_faults


def test_lag_fits_short_timeout():
    service = Service([sys.executable, "-c", "", "{port}"], nodes=1)
    tried = plans(service, 12, CALLS, model="counter", faults="kill", op_timeout=0.1)
    assert {text for plan in tried for text in plan.world if text.startswith("lag")} == {"lag=5"}


def test_aimed_tries_yield_too():
    usual = aimed_plan(None, seed=1, faults="kill")
    slow = aimed_plan(None, seed=1, faults="kill", set="commit=two-phase")
    assert slow == replace(usual, set=("commit=two-phase",), concurrency=3)
    assert aimed_plan(None, faults="kill", set="commit=two-phase", concurrency=8).concurrency == 8
    assert aimed_plan(OneClient).concurrency == 1
