"""The budget of the holds, on a made-up clock."""

from random import Random

import pytest

from stormcellar.harness.hosts.agent.tracing import delays
from stormcellar.harness.hosts.agent.tracing.breakpoints import Site
from stormcellar.harness.hosts.agent.tracing.delays import Delays

SITES = [Site("db", address) for address in range(40)]
BARRIER = Site("db", 99)


class Planted(set):
    plant = set.update
    remove = set.difference_update


def played(seed, short=(), long=()):
    """For ten seconds, a thread reaches one of the breakpoints in every millisecond."""
    planted, random = Planted(), Random(seed)
    injection = Delays(planted, {"short": short, "long": long, "barriers": [BARRIER]}, seed)
    injection.resume(0.0)
    for now_ms in range(10_000):
        injection.tick(now_ms / 1000)
        if reachable := sorted(planted - {BARRIER}):
            planted.discard(site := random.choice(reachable))
            injection.on_arrival(site, now_ms / 1000)
    return injection, planted


@pytest.mark.parametrize("seed", range(4))
def test_short_holds_keep_their_budget(seed):
    injection, _ = played(seed, short=SITES)
    held = {
        ms for hold in injection.holds for ms in range(round(hold.since_s * 1000), round(hold.until_s * 1000))
    }
    assert 0.4 < len(held) / 10_000 < delays.HELD_SHARE + 0.02
    assert not any(held.issuperset(range(start, start + 300)) for start in range(0, 10_000, 20))
    assert {hold.site for hold in injection.holds} == set(SITES)


def test_long_holds_keep_their_budget():
    injection = Delays(Planted(), {"short": [], "long": SITES, "barriers": []}, 1)
    holds = filter(None, [injection.on_arrival(site, 2.0 * site.address) for site in SITES])
    assert 3 < sum(hold.until_s - hold.since_s for hold in holds) <= delays.LONG_BUDGET_S


def test_released_hold_costs_no_budget():
    injection = Delays(Planted(), {"short": [], "long": SITES, "barriers": []}, 1)
    for site in SITES:
        assert injection.on_arrival(site, site.address)
        injection.cut_short(site.address)


def test_starting_node_has_no_short_places():
    injection, planted = played(1, short=SITES)
    injection.suspend()
    injection.tick(20.0)
    assert planted == {BARRIER}
    injection.resume(21.0)
    assert planted >= set(SITES)


def test_end_leaves_no_breakpoint():
    injection, planted = played(1, SITES[:30], SITES[30:])
    injection.end(10.0)
    assert not planted
    assert max(hold.until_s for hold in injection.holds) <= 10.0
