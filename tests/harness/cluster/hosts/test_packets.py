"""The evidence that echoes give for packet faults, as values."""

from __future__ import annotations

from collections import Counter

import pytest
import trio

from stormcellar.harness.cluster.hosts.packets import (
    ECHO_BYTES_MAX,
    ECHOES,
    HEADERS_BYTES,
    SEEN_MS,
    Rounds,
    echo_bytes,
    held_up_ms,
    shows,
    summed,
)
from stormcellar.harness.core.interfaces.cluster import Evidence, PacketConditions
from stormcellar.harness.hosts.agent.server import OPERATION_LIMIT_S
from stormcellar.nemesis.packets import DELAY, RATES_KBIT
from tests.support.made_up_hosts import MadeUpHosts

QUIET = Rounds(sent=80, answered=80, twice=0, overtaken=0, spoilt=0, round_ms=1.0, all_ms=4.0)


def link(round_ms: float | None, all_ms: float, answered: int = 20, **counts: int) -> dict[str, object]:
    none = {"twice": 0, "overtaken": 0, "spoilt": 0}
    return {"answered": answered, **none, **counts, "round_ms": round_ms, "all_ms": all_ms}


def test_rounds_of_all_nodes_are_summed() -> None:
    answers = [
        {"n2": link(1.0, 3.0), "n3": link(5.0, 9.0, twice=2)},
        {"n1": link(2.0, 4.0, answered=17, overtaken=1), "n3": link(None, 0.0, answered=0)},
    ]
    found = summed(answers, 20)
    assert found == Rounds(80, 57, 2, 1, 0, 2.0, 9.0)
    assert str(found) == (
        "a round takes 2 ms, the last answer came after 9 ms, 57 of 80 answered, 2 twice, 1 overtaken"
    )
    assert str(summed([{"n2": link(None, 0.0, answered=0)}], 20)) == "no answer, 0 of 20 answered"


@pytest.mark.parametrize(
    ("behaviour", "seen"),
    [
        (PacketConditions(delay_ms=40), {"round_ms": 41.0}),
        (PacketConditions(duplicate=0.2), {"twice": 3}),
        (PacketConditions(delay_ms=40, reorder=0.2), {"round_ms": 41.0, "overtaken": 2}),
        (PacketConditions(corrupt=0.2), {"answered": 70}),
        (PacketConditions(corrupt=0.2), {"spoilt": 1}),
        (PacketConditions(rate_kbit=1000), {"all_ms": 104.0}),
        (PacketConditions(delay_ms=40, corrupt=0.2), {"round_ms": 41.0, "answered": 70}),
    ],
)
def test_effect_needs_every_part(behaviour: PacketConditions, seen: dict[str, float]) -> None:
    assert shows(behaviour, QUIET, QUIET._replace(**seen), 0, 200.0)
    for part in seen:
        unseen = {**seen, part: getattr(QUIET, part)}
        assert not shows(behaviour, QUIET, QUIET._replace(**unseen), 0, 200.0)


def test_loss_shown_by_rule_counters() -> None:
    fewer = QUIET._replace(answered=70)
    assert not shows(PacketConditions(loss=0.2), QUIET, fewer, 0, 0.0), "somebody else has lost them"
    assert shows(PacketConditions(loss=0.2), QUIET, QUIET, 1, 0.0)


def test_slow_echoes_without_rate_limit() -> None:
    rate = PacketConditions(rate_kbit=1000)
    assert not shows(rate, QUIET, QUIET._replace(all_ms=103.0), 0, 200.0)
    assert not shows(rate, QUIET, QUIET._replace(answered=1), 0, 200.0)
    assert not shows(rate, QUIET, QUIET._replace(all_ms=900.0), 0, 0.0), "it could not have been seen"
    assert shows(rate, QUIET, QUIET._replace(all_ms=900.0), 0, 60_000.0), "nobody waits so long"


@pytest.mark.parametrize("rate_kbit", RATES_KBIT)
@pytest.mark.parametrize("peers", [2, 4, 6])
def test_echo_size_for_each_rate(rate_kbit: int, peers: int) -> None:
    rate = PacketConditions(rate_kbit=rate_kbit)
    size_bytes = echo_bytes(rate, peers)
    assert size_bytes <= ECHO_BYTES_MAX
    assert held_up_ms(rate, peers, size_bytes) > 0.85 * SEEN_MS
    assert ECHOES * peers * (size_bytes + HEADERS_BYTES) * 8 / rate_kbit < 600


def test_no_reply_shows_no_delay() -> None:
    assert not shows(PacketConditions(delay_ms=40), QUIET, QUIET._replace(round_ms=None, answered=0), 0, 0.0)
    assert not shows(PacketConditions(), QUIET, QUIET._replace(answered=0), 9, 0.0)


class Treated(MadeUpHosts):
    """One host that answers echoes, with the packet counts `treated`."""

    def __init__(self, **treated: int) -> None:
        counts = {"left": 0, "room": 0, "came": 0, "lost": 0} | treated
        super().__init__(("n1",), {"unshape": counts, "rounds": {"peers": {}}})
        self._packets._by_echoes = Counter(came=40, lost=8)


@pytest.mark.parametrize(
    ("treated", "bit"),
    [({"came": 60, "lost": 9}, True), ({"came": 60, "lost": 8}, False), ({"left": 3}, True), ({}, False)],
)
def test_effect_beyond_own_echoes(treated: dict[str, int], bit: bool) -> None:
    evidence: Evidence = trio.run(Treated(**treated).unshape)
    assert evidence.took_effect is bit


THREE = ("n1", "n2", "n3")


class Asked(MadeUpHosts):
    """Three hosts with agents that record the requested timeout of echoes."""

    def __init__(self) -> None:
        super().__init__(THREE, {"rounds": {"peers": {}}})

    @property
    def waits(self) -> list[tuple[float, float]]:
        echoes = [args for node, operation, args in self.asked if (node, operation) == ("n1", "rounds")]
        return [(args["quiet_s"], args["limit_s"]) for args in echoes]


@pytest.mark.parametrize(("struck", "ways"), [(("n1",), 1), (("n1", "n3"), 2), (THREE, 2)])
@pytest.mark.parametrize(("delay_ms", "deviation_ms"), [(80, 0), (2000, 400)])
def test_wait_for_delayed_echoes(
    struck: tuple[str, ...], ways: int, delay_ms: int, deviation_ms: int
) -> None:
    cluster = Asked()
    trio.run(cluster.shape, struck, PacketConditions(delay_ms=delay_ms, jitter_ms=deviation_ms))
    (quiet_before_s, limit_before_s), (quiet_s, limit_s) = cluster.waits
    round_s = ways * (delay_ms + 4 * deviation_ms) / 1000
    assert (quiet_s - quiet_before_s, limit_s - limit_before_s) == pytest.approx((round_s, round_s))
    assert limit_s > quiet_s > round_s


def test_echo_wait_within_operation_limit() -> None:
    cluster = Asked()
    trio.run(cluster.shape, cluster.nodes, PacketConditions(delay_ms=DELAY.most, jitter_ms=DELAY.most))
    assert all(limit_s <= OPERATION_LIMIT_S / 2 for _, limit_s in cluster.waits)
