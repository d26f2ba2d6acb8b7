"""Which events the commands meet, and on how many nodes."""

from typing import ClassVar

import pytest

from stormcellar import fault
from stormcellar.harness.one_run.assembly.plan_defaults import RESTING_CLIENTS
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.strategies.commands.planner import TURNS, CommandPlanner, EventKind
from stormcellar.harness.servers.strategies.grammar import Grammar
from tests.support.shelves import Shelves


class Replicated(Shelves):
    run: ClassVar = {"nodes": 3, "cluster": "local", "concurrency": 30}
    search_nodes = (1, 3)

    @fault(needs_peers=True)
    def hand_over(self, node): ...

    @fault(at_rest=True, needs_peers=True)
    def copy_from_peer(self, node): ...

    @fault
    def tidy(self, node): ...


def plans(count, **given):
    planner = CommandPlanner(
        space_of({"system": f"{__name__}:Replicated", "cluster": "local", "seed": 1, **given})
    )
    return [planner.plan(number).plans[0] for number in range(count)]


def test_faults_that_need_peers():
    sizes = {}
    for plan in plans(36):
        for spec in plan.fault_specs:
            sizes.setdefault(spec.name, set()).add(len(plan.nodes))
    assert sizes["hand-over"] == sizes["copy-from-peer"] == {3}
    assert (sizes["tidy"], sizes["restore"]) == ({1, 3}, {1})


def test_resting_node_has_few_clients():
    alone, cluster = plans(2)
    assert alone.concurrency == RESTING_CLIENTS < cluster.concurrency
    assert plans(1, concurrency=9)[0].concurrency == 9


@pytest.mark.slow
def test_writers_meet_the_whole_grammar():
    given = {"cluster": "netns", "nodes": ("n1", "n2", "n3")}
    grammar = Grammar(space_of({"system": f"{__name__}:Replicated", "seed": 1, **given}), 3)
    cycles = 1 + len(grammar.singles) // TURNS.count(EventKind.SINGLE)
    busy = [plan.program for plan in plans(cycles * len(TURNS), **given) if plan.writers]
    assert not [fault for fault, programs in grammar.singles.items() if set(programs).isdisjoint(busy)]
    assert any(len(program.injections) > 2 for program in busy)


def test_named_faults_are_kept_to():
    assert {spec.name for plan in plans(12, faults=("pause",)) for spec in plan.fault_specs} == {"pause"}
