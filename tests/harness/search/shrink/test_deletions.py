"""Shrinking a round by deleting its moves and behaviours."""

import pytest

from stormcellar.harness.core.plan.plan import Plan, program_of
from stormcellar.harness.search.shrink.moves import fewest_moves

SITUATION = (
    "arm step:hold=sync.b@crash-after=sync.a; pause:primary; kill:other; heal kill; heal pause; clock:same"
)


@pytest.mark.parametrize(
    ("needed", "situation", "behaviours"),
    [
        ((), "", ()),
        (("lazy",), "", ("lazy",)),
        (("clock",), "clock:primary", ()),
        (("pause", "kill", "large"), "kill:other during pause:primary", ("large",)),
        (("sync.b",), "contention with step:hold=sync.b", ()),
    ],
)
def test_only_needed_parts_remain(needed, situation, behaviours):
    plan = Plan(situation=SITUATION, faults=program_of(SITUATION).faults, behaviours=("large", "lazy"))
    tries = []

    def fails(smaller):
        tries.append(smaller)
        return all(part in smaller.situation or part in smaller.behaviours for part in needed)

    smallest = fewest_moves(plan, 3.0, fails)
    assert (smallest.situation, smallest.behaviours) == (situation, behaviours)
    assert smallest.faults == smallest.program.faults
    assert len(tries) <= 9, "each part is tried once"


@pytest.mark.parametrize(
    ("needed", "situation"), [(("kill",), "kill:one"), (("clock", "pause"), "clock, then pause:one")]
)
def test_chain_is_split(needed, situation):
    chain = "clock, then kill:other during pause:one, then clients"
    plan = Plan(situation=chain, faults=program_of(chain).faults)
    smallest = fewest_moves(plan, 3.0, lambda smaller: all(name in smaller.situation for name in needed))
    assert smallest.situation == situation
