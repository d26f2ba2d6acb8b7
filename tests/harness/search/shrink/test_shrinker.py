"""The shrinker, its passes and its predicates, with functions in place of runs."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.core.interleaving.turns import StepName
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.search.shrink import script_passes, time_passes
from stormcellar.harness.search.shrink.predicates import FailsByChance, FailsByScript
from stormcellar.harness.search.shrink.shrinker import shrink_case

PLAN = Plan(cluster="sim", faults=(), nodes=("app", "db"), seed=10)
INSERT = StepName("app", "db", "INSERT")


def purchases(keys, struck=()):
    draft = Draft()
    for key in keys:
        index = draft.start(Op(process=0, f="buy", key=key, node="app"))
        if key in struck:
            draft.lose(Named(index, INSERT), "request")
        draft.finish(index)
    return draft.case(PLAN)


def names(case):
    return [op.key or op.f for op in case.operations]


@pytest.mark.parametrize("passes", [script_passes.PASSES, time_passes.PASSES])
@given(needed=st.sets(st.sampled_from("abcdefghijklm"), min_size=1))
def test_only_the_needed_operations_stay(passes, needed):
    def fails(case):
        return case if needed <= set(names(case)) else None

    assert names(shrink_case(purchases("abcdefghijklm", struck="ck"), passes, fails)) == sorted(needed)


def test_fault_stays_with_its_healing():
    def fails(case):
        return case if "reset-request" in names(case) else None

    smallest = shrink_case(purchases("abc", struck="b"), script_passes.PASSES, fails)
    assert names(smallest) == ["b", "reset-request", "reset-end"]
    assert {turn.operation for turn in smallest.turns} == {op.index for op in smallest.operations}


def test_guesses_drop_the_faults_of_others():
    case = purchases("abc", struck="ab")
    guesses = script_passes.guesses(case, [{0}])
    assert list(map(names, guesses)) == [["a"], ["a", "reset-request", "reset-end"], names(case)]


def all_succeed(case):
    """The trial of this try is the number of its operations."""
    own = [op for op in case.operations if op.process != NEMESIS]
    history = [event for op in own for event in (op, replace(op, type="ok"))]
    indexes = {2 * place: op.index for place, op in enumerate(own)}
    seen = SimpleNamespace(operations=indexes, of_requests={}, of_finds={})
    return SimpleNamespace(case=case, trial=len(own), history=history, names=seen, missed=[])


def test_needless_retry_is_removed():
    assert names(FailsByScript(all_succeed, lambda count: True)(purchases("aab"))) == ["a", "b"]


def test_needless_retry_proves_nothing():
    assert FailsByScript(all_succeed, lambda count: count == 3)(purchases("aab")) is None


def test_nothing_is_played_after_the_end():
    case = purchases("abc")
    assert shrink_case(case, script_passes.PASSES, FailsByScript(pytest.fail, bool, lambda: True)) == case


@pytest.mark.parametrize(("tries", "seed"), [(2, None), (3, 12)])
def test_chance_gets_consecutive_seeds(tries, seed):
    fails = FailsByChance(lambda case: case.plan.seed == 12, bool, lambda: False, lambda: 0, tries, least_s=0)
    found = fails(purchases("a"))
    assert (found and found.plan.seed) == seed
