"""Each seed of a database's search is a small world of its own."""

from types import SimpleNamespace
from typing import ClassVar

import pytest

from stormcellar.harness.api.options import read_arguments
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.trial import play
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.step_tries import step_tries
from stormcellar.harness.search.phase import Budget
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.options import Options
from stormcellar.store.core.transactions.manager import END_NANOS
from stormcellar.systems.store import Store
from tests.support.programs.raft import Raft


class Tunable(Raft):
    search_settings: ClassVar = {"batch": [1, 2, 100], "eager": [True, False]}

    def __init__(self, batch=100, eager=False):
        super().__init__()


class Tuned(Tunable):
    def __init__(self):
        super().__init__(batch=5)


def plans(system=None, count=34, **options):
    given, definition = read_arguments(system, None, {"seed": 1, **options})
    return [drawn(given, 1 + number, None, definition)[0] for number in range(count)]


def fault_names(tried):
    return {spec.name for plan in tried for spec in plan.fault_specs}


@pytest.mark.slow
def test_short_search_varies_everything():
    tried = plans(workload="register")
    assert fault_names(tried) >= {"power-stall", "step", "partition", "membership", "kill", "clock", "rot"}
    assert {len(plan.faults) for plan in tried} <= {0, 1, 2, 3, 4}
    assert "packets:loss=0.3@all" in {fault for plan in tried for fault in plan.faults}
    assert {"page_max=2", "grace_s=2"} <= {setting for plan in tried for setting in plan.set}
    for name in ("fault_interval_s", "rate", "time_limit_s"):
        values = [getattr(plan, name) for plan in tried]
        assert max(values) > 10 * min(values)


@pytest.mark.slow
def test_some_outages_outlast_timeouts():
    """A fault lasts half of its interval on average."""
    intervals_s = [plan.fault_interval_s for plan in plans(count=12, faults=["partition"])]
    assert min(intervals_s) < 2
    assert max(intervals_s) > 2 * END_NANOS / 1e9


def test_small_pages_keep_their_proportions():
    node = SimpleNamespace(options=Options(page_divisor=16))
    assert [NodeContext.page(node, usual) for usual in (256, 32, 8, 1)] == [16, 2, 2, 1]


@pytest.mark.slow
def test_strikes_only_do_allowed_harm():
    assert "power-stall" not in fault_names(plans(skip_faults=["power"]))
    assert fault_names(plans(skip_aims=["steps"])).isdisjoint({"power-stall", "step"})
    connected = {fault for plan in plans(skip_faults=["partition"]) for fault in plan.faults}
    assert {fault for fault in connected if "stall" in fault or "step" in fault} == {"power-stall:restart"}


def test_similar_run_keeps_its_pace():
    """The rate of a short run would make a long one far too expensive."""
    given = {"workload": "register"}
    model = drawn(given, 17)[0]
    for seed in range(1, 9):
        plan = drawn(given, seed, model)[0]
        is_same = (plan.time_limit_s, plan.fault_interval_s) == (model.time_limit_s, model.fault_interval_s)
        assert is_same == (plan.rate == model.rate)


def test_prolonged_run_has_low_rate():
    """At its first rate, this run made 17,000 operations after its time limit."""
    plan = drawn({"workload": "set", "level": "quorum", "seed": 2001}, 2001)[0]
    assert (plan.repair, plan.rate) == ("majority", 100)


def test_store_needs_no_aimed_tries():
    assert step_tries(space_of({}), Budget()) is None


def test_programs_get_stalls_by_default():
    assert "power-stall" in fault_names(plans(Raft, 17))
    assert "power-stall" not in fault_names(plans(Raft, 17, nodes=1))
    assert "power-stall" not in fault_names(plans(Raft, 17, faults=["power"]))


def test_declared_settings_are_varied():
    chosen = {setting for plan in plans(Tunable, 12) for setting in plan.set}
    assert chosen == {"batch=1", "batch=2", "eager=true"}


def test_own_settings_are_not_varied():
    assert {plan.set for plan in plans(Tunable, 8, set="batch=7")} == {
        ("batch=7",),
        ("batch=7", "eager=true"),
    }
    for system in (Tunable(), Tuned, Store()):
        assert {plan.set for plan in plans(system, 4)} == {()}


@pytest.mark.parametrize("declared", [{"batches": [1]}, {"batch": "12"}, {"batch": []}, {"batch": [1, "x"]}])
def test_wrong_declaration_is_refused(declared):
    class Wrong(Tunable):
        search_settings = declared

    with pytest.raises(PlanError, match="batch"):
        plans(Wrong, 1)


@pytest.mark.parametrize("given", [{"set": ("grace_s=1",)}, {"set": ("page_max=-1",)}])
def test_impossible_sizes_are_refused(given):
    with pytest.raises(PlanError, match="allowed: at least"):
        drawn(given, 1)


@pytest.mark.slow
def test_two_phase_commit_may_block():
    """In this run, a coordinator is cut off for seconds while it holds locks."""
    given = {"workload": "list-append", "level": "linearizable", "set": ("commit=two-phase",), "seed": 2001}
    plan, pieces = drawn(given, 2002)
    assert plan.fault_interval_s > 10
    assert not play(plan, pieces).is_failure
