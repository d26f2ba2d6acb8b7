"""Shrinking the places of the fault `delay`."""

from random import Random

import pytest

from stormcellar.harness.core.interfaces.cluster import ThreadHold
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.shrink.moves import fewest_moves

HOLDS = [ThreadHold("n1", f"db::put:{line}", "db.cc", 1.0, 0.01, is_long=line >= 40) for line in range(45)]


@pytest.mark.parametrize("seed", range(8))
def test_only_needed_places_remain(seed):
    random, kind = Random(seed), "long" if seed % 2 else "short"
    among = [hold.place for hold in HOLDS if hold.is_long == (kind == "long")]
    needed = set(random.sample(among, random.randint(1, 3)))

    def places(plan):
        return {
            place
            for spec in plan.fault_specs
            if spec.kind == kind
            for place in (spec.amount or "").split("+")
        }

    situation = "kill:one during delay:long"
    plan = Plan(situation=situation, faults=parse_program(situation).faults)
    smallest = fewest_moves(plan, 1.0, lambda smaller: needed <= places(smaller), HOLDS)
    assert places(smallest) == needed
    assert len(smallest.program.injections) == 1
