"""Which tours the commands propose, and what they learn from them."""

import sys

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.single_node.tour import events_of, with_events
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.strategies.commands.strategy import RESTING, CommandStrategy
from stormcellar.harness.servers.strategies.strategy import SearchContext, Turn
from tests.harness.servers.strategies.commands.test_pairs import Configurable, played

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the single node needs Linux")
EVENTS = {"kill:all", "restart:graceful@all", "restore"}


@pytest.fixture
def strategy(tmp_path):
    space = space_of({"system": f"{Configurable.__module__}:Configurable", "cluster": "local", "seed": 1})
    return CommandStrategy(SearchContext(space, Journal(tmp_path)))


def names_in(proposal):
    return list(map(text_of, events_of(proposal.case.own_plan.program)))


def test_first_pass_has_two_tours(strategy):
    usual = strategy.propose(Turn(RESTING))
    assert strategy.owes(RESTING)
    rare = strategy.propose(Turn(RESTING))
    assert not strategy.owes(RESTING)
    assert (usual.case.own_plan.set, names_in(usual)[0], set(names_in(usual))) == ((), "kill:all", EVENTS)
    assert {"packs=true", "syncs=false"} <= set(rare.case.own_plan.set)
    assert "kill:all" not in names_in(rare), "without syncs, it is not promised"


def test_each_event_leads_a_tour(strategy):
    assert {names_in(strategy.propose(Turn(RESTING)))[0] for _ in EVENTS} == EVENTS


def test_unfinished_tour_is_played_again(strategy):
    tour = strategy.propose(Turn(RESTING))
    plan = tour.case.own_plan
    strategy.learn(tour, played(with_events(plan, [strategy.planner.resting["restore"].program])))
    again = strategy.propose(Turn(RESTING))
    assert (again.case.own_plan.seed, set(names_in(again))) == (plan.seed, EVENTS - {"restore"})
    assert names_in(strategy.propose(Turn(RESTING))) == ["restore"]


@pytest.mark.parametrize(("status", "count"), [("valid", 3), ("invalid", 2)])
def test_only_compared_events_count(strategy, status, count):
    result = played(strategy.propose(Turn(RESTING)).case.own_plan)
    evidence = Evidence(faults={"kill": True, "restart": True, "restore": True})
    record = replace(result.coverage.rounds[0], status=status, evidence=evidence)
    covered = strategy.planner.pairs[1].covered([result.with_coverage(rounds=(record,))])
    assert len({pair.event for pair in covered}) == count
