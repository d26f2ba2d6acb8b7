"""A TTL while messages are late and clocks are wrong."""

from __future__ import annotations

import pytest

from stormcellar.store.core.gossip.clocks import PRECISE_NANOS
from stormcellar.store.core.machine import Send
from stormcellar.store.core.messages import Done, Get, Pong, Put
from stormcellar.store.core.options import MS, QUIET, SECOND, Options
from tests.support.random_driver import RandomDriver
from tests.support.scripted_driver import BEGIN, ScriptedDriver
from tests.support.seeds import seeds

GOSSIP = Options(compare_nanos=0, scrub_nanos=0, stale_nanos=0)
YEAR = 365 * 86_400 * SECOND
LEASE = Put("k", b"v", "linearizable", 10_000)
READ = Get("k", "linearizable")


class LatePongs(ScriptedDriver):
    """Keeps the responses to the pings of n1 while it `holds` them."""

    holds = False

    def __init__(self, options):
        self.held = []
        super().__init__(3, options)

    def carry_out(self, name, effect):
        if (
            self.holds
            and isinstance(effect, Send)
            and effect.peer == "n1"
            and isinstance(effect.message, Pong)
        ):
            self.held.append((name, "n1", effect))
        else:
            super().carry_out(name, effect)

    def release(self):
        self.holds = False
        for message in self.held:
            self._arrive(*message)


def assert_lives_ten_seconds(cluster, node):
    sent = BEGIN + cluster.now
    assert isinstance(cluster.call(node, LEASE), Done)
    latest = BEGIN + cluster.now + PRECISE_NANOS
    assert sent <= cluster.call(node, READ).expires_ms * MS - 10 * SECOND <= latest


def restart_with(cluster, name, ahead):
    cluster.clock_lag[name] = -ahead
    cluster.restart(name)


@pytest.mark.parametrize("restarts", [False, True])
def test_late_clocks_shorten_nothing(restarts):
    cluster = LatePongs(GOSSIP)
    cluster.holds = True
    cluster.run_for(3)
    cluster.now += 8 * SECOND
    if restarts:  # its new pings must not be mistaken for the old ones
        cluster.restart("n1")
        cluster.run_for(2)
    cluster.release()
    assert_lives_ten_seconds(cluster, "n1")


@pytest.mark.parametrize("ahead", [YEAR, -YEAR])
def test_wrong_clock_beside_absent_node(ahead):
    """n1 remembers the clock of n3, and tells n2 what follows from it."""
    cluster = ScriptedDriver(3, GOSSIP)
    cluster.run_for(5)
    cluster.stop("n3")
    restart_with(cluster, "n2", ahead)
    cluster.run_for(1)  # n2 waits that long for n3 to vouch for it
    assert_lives_ten_seconds(cluster, "n2")
    cluster.run_for(9)
    assert [cluster.call(node, READ).value for node in ("n1", "n2")] == [b"v", b"v"]
    cluster.run_for(2)
    assert cluster.call("n2", READ).value is None


@pytest.mark.parametrize("ahead", [YEAR, -YEAR])
def test_ttl_refused_while_clocks_disagree(ahead):
    cluster = ScriptedDriver(3, GOSSIP)
    cluster.call("n1", LEASE)
    cluster.stop("n3")
    restart_with(cluster, "n2", ahead)
    cluster.restart("n1")
    for node in ("n1", "n2"):
        refused = cluster.call(node, Put("other", b"v", "linearizable", 10_000), 1_000)
        assert (refused.code, "clocks" in refused.text) == ("unavailable", True)
    assert isinstance(cluster.call("n2", Put("other", b"without a TTL", "linearizable")), Done)
    assert cluster.disks["n1"]["p/k"].state.value == b"v"
    cluster.run_for(10)
    cluster.restart("n3")
    cluster.run_until(lambda: cluster.disks["n1"]["p/k"].state.value is None, 3)


def test_suspended_node_shortens_nothing():
    """The monotonic clock of n1 has stood still for an hour."""
    cluster = ScriptedDriver(3, QUIET)
    cluster.call("n1", LEASE)
    for name in cluster.names:
        cluster.clock_offsets[name] += 3600 * SECOND
    cluster.call("n1", LEASE)
    assert cluster.call("n1", READ).expires_ms * MS >= BEGIN + 3610 * SECOND


def test_slow_network_still_grants():
    cluster = LatePongs(QUIET)
    cluster.run_for(1)
    cluster.holds, responses, sent = True, [], BEGIN + cluster.now
    cluster.ask("n1", LEASE, responses.append, 5_000)
    cluster.run_for(1)
    del cluster.held[2:]  # only the first round trip ends, after a second
    cluster.release()
    cluster.holds = True
    cluster.run_until(lambda: bool(responses))
    assert isinstance(responses[0], Done)
    assert cluster.disks["n1"]["p/k"].state.expires_ms * MS >= sent + 10 * SECOND


@pytest.mark.parametrize("seed", seeds(10))
def test_bounds_contain_the_time(seed):
    """Messages are lost, repeated and late, nodes restart, and two clocks of five jump."""
    cluster = RandomDriver(seed, 5, wall=BEGIN, early_timers=0.1, duplicates=0.1, options=GOSSIP)
    precise = 0
    for _ in range(1_500):
        cluster.advance()
        if cluster.rng.random() < 0.01:
            offset = cluster.rng.choice([0, SECOND, YEAR]) * cluster.rng.choice([-1, 1])
            cluster.clock_offsets[cluster.rng.choice(["n1", "n2"])] = BEGIN + offset
        if cluster.rng.random() < 0.002:
            cluster.crash(cluster.rng.choice(cluster.names))
        for node in cluster.nodes.values():
            bounds = node.clocks.bounds()
            assert bounds.earliest <= BEGIN + node.now <= bounds.latest
            precise += bounds.width < 60 * SECOND
    assert precise
