"""A user's fault may have the name of any built-in fault or operation."""

import pytest

from stormcellar import fault
from stormcellar.checkers import faults as of_histories
from stormcellar.harness.core.interfaces.fault import OF_SUPERVISOR, Trait
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.scheduling import capabilities
from stormcellar.harness.servers.strategies.catalog import Strategies
from stormcellar.harness.servers.strategies.strategy import SearchContext, Turn
from stormcellar.systems.etcd import Etcd
from tests.support.command import call_harness, part, result_of
from tests.support.diary import Diary
from tests.support.programs.raft import Raft

NAMES = sorted(
    {
        name
        for each in catalog.BUILT_IN_FAULTS.values()
        for name in (each.name, each.end, *each.preparations, *[kind.f for kind in each.kinds.values()])
    }.union(OF_SUPERVISOR)
)


def with_fault(base, name, **options):
    method = fault(**options)(lambda self, node: "the user's own")
    return Definition(system=type("Own", (base,), {name.replace("-", "_"): method}))


def plan_of(definition, **given):
    return complete({"system": "own", "cluster": "netns", "seed": 1, **given}, (), definition)


@pytest.mark.parametrize("name", NAMES)
def test_own_fault_gets_its_operations(name):
    definition = with_fault(Etcd, name)
    plan = plan_of(definition, faults=(name,))
    [own] = catalog.assemble(plan, definition).nemesis.faults
    assert own.trait(None) is Trait.TASK
    assert not catalog.built_in_specs(plan)
    interpreted = {*of_histories.ENDED, *of_histories.STARTED, *of_histories.LASTING, *of_histories.UNDONE}
    assert own.requested.operations.isdisjoint({*interpreted, *OF_SUPERVISOR})


def test_recorded_name_stays():
    [own] = plan_of(with_fault(Etcd, "pause-program")).own_faults[-1:]
    assert (own.injection, own.healing) == ("pause-program", "end-pause-program")


def test_faults_with_one_operation_never_meet():
    definition = with_fault(Etcd, "kill-worker")
    own = plan_of(definition).own_faults
    specs = plan_of(definition, faults=("worker", "kill-worker")).fault_specs
    assert catalog.faults_for(specs[:1], ["n1"], own=own).faults
    with pytest.raises(PlanError, match="rename the method kill_worker"):
        catalog.faults_for(specs, ["n1"], own=own)


@pytest.mark.parametrize("name", ["kill", "clock", "start"])
@pytest.mark.parametrize("only_if_asked", [False, True])
def test_defaults_follow_the_own_fault(name, only_if_asked):
    plain = type("Plain", (Raft,), {"run": {}})
    faults = plan_of(with_fault(plain, name, only_if_asked=only_if_asked), cluster="local").faults
    assert faults.count(name) == (not only_if_asked)
    assert "pause" in faults


@pytest.mark.slow
@pytest.mark.parametrize("name", ["kill", "restart", "step", "files", "replace-node"])
def test_searches_plan_around_the_name(name, tmp_path):
    definition = with_fault(Etcd, name)
    space = space_of({"system": "own", "cluster": "netns", "seed": 1}, definition)
    assert name in space.menu
    capabilities.left_out(space)
    for strategy in Strategies(SearchContext(space, Journal(tmp_path))).all:
        for _ in range(12):
            proposal = strategy.propose(Turn(strategy.shares[0], False))
            for plan in proposal.case.plans if proposal else ():
                catalog.asked_for(plan, definition)
    of_programs = with_fault(Raft, name)
    for seed in range(1, 8):
        drawn({"system": "own", "cluster": "sim", "seed": 1}, seed, definition=of_programs)


class WithUsualNames(Diary):
    @fault
    def crash(self, node):
        return "the user's own"

    @fault
    def kill(self, node):
        return "the user's own"

    @fault
    def pause_program(self, node):
        return "the user's own"


@pytest.mark.real
@pytest.mark.parametrize("name", ["crash", "kill", "pause-program"])
def test_run_calls_the_own_method(tmp_path, name):
    options = ("--cluster", "local", "--situation", name, "--time-limit", "0.1", "--fault-interval", "0.4")
    done = call_harness(tmp_path, "run", "--system", f"{__name__}:WithUsualNames", *options, "--json")
    assert (done.returncode, part(result_of(done), "faults")["status"]) == (0, "valid"), done.stderr
    assert "the user's own" in (tmp_path / "runs/latest/history.jsonl").read_text()
