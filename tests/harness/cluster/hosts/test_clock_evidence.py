"""Which measurements show that a clock fault took effect on a node."""

from __future__ import annotations

import pytest

from stormcellar.harness.cluster.hosts.clock_evidence import (
    BEYOND,
    Answer,
    Daemon,
    Effect,
    HostClock,
    ProcessClock,
    effect,
    evidence,
    own_words,
    shows,
    view,
)
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence

HOUR_MS = 3_600_000
READS = Daemon(asked=True, beyond={})
SILENT = Daemon(asked=False, beyond={})


def jumped(**daemons: Daemon) -> ProcessClock:
    return ProcessClock(before_ns=0, after_ns=HOUR_MS * 1_000_000, daemons=daemons)


def took_effect(
    answer: Answer, own: bool | None = None, is_up: bool = True, done: bool = True
) -> bool | None:
    return effect("n1", answer, is_up, done, own, "").took_effect


@pytest.mark.parametrize(
    ("daemons", "bit"),
    [
        ({"db": READS}, True),
        ({"db": READS, "proxy": READS}, True),
        ({"db": SILENT}, False),
        ({"db": SILENT, "proxy": READS}, False),
        ({}, None),
        *[({"db": Daemon(asked, {"etcd": why})}, False) for why in BEYOND for asked in (True, False)],
    ],
)
def test_daemons_that_read_clock(daemons: dict[str, Daemon], bit: bool | None) -> None:
    assert took_effect(jumped(**daemons)) is bit
    assert took_effect(jumped(**daemons), own=True) is True
    assert took_effect(jumped(**daemons), own=False) is False
    assert took_effect(jumped(**daemons), own=True, done=False) is False


@pytest.mark.parametrize(("is_up", "bit"), [(True, True), (False, None)])
def test_host_clock_and_its_node(is_up: bool, bit: bool | None) -> None:
    answer = HostClock(moved_ns=HOUR_MS * 1_000_000)
    assert took_effect(answer, is_up=is_up) is bit
    assert took_effect(answer, own=False) is False


@pytest.mark.parametrize(
    ("bits", "bit"),
    [([True, None], True), ([True, False], False), ([None, None], False), ([], False)],
)
def test_effect_on_several_nodes(bits: list[bool | None], bit: bool) -> None:
    assert evidence("moved", [Effect(f"n{n}", "", one) for n, one in enumerate(bits)]).took_effect is bit


@pytest.mark.parametrize("explain", [True, False])
def test_clock_of_stopped_node(explain: bool) -> None:
    answer = HostClock(moved_ns=HOUR_MS * 1_000_000)
    stopped = effect("n1", answer, is_up=False, done=True, own=None, detail="n1 by +1 h")
    running = effect("n2", answer, is_up=True, done=True, own=None, detail="n2 by +1 h")
    found = evidence("moved", [stopped, running], explain)
    assert found == Evidence(True, "not running: n1; moved: n1 by +1 h, n2 by +1 h")


def test_reasons_name_nodes_and_programs() -> None:
    go, static = (
        jumped(db=Daemon(False, {program: why})) for program, why in [("etcd", "go"), ("kv", "static")]
    )
    effects = [
        effect(node, answer, True, True, None, node)
        for node, answer in zip("abc", [go, go, static], strict=True)
    ]
    first, *more = evidence("moved", effects).detail.split("no effect on ")[1:]
    assert first.startswith("a, b: etcd is a Go program")
    assert more[0].startswith("c: kv has not loaded the clock library")


@pytest.mark.parametrize(
    ("seconds", "shown"),
    [
        (HOUR_MS / 1000, True),
        (HOUR_MS / 1000 + 0.1, False),
        (0.25, False),
    ],
)
def test_exact_clock_of_node(seconds: float, shown: bool) -> None:
    before, after = view(1e9 + 0.5, 0, 10_000_000), view(1e9 + 0.52 + seconds, 20_000_000, 30_000_000)
    assert shows(jumped(), before, after) is shown


@pytest.mark.parametrize(
    ("moved_s", "shown_s", "shows_it"),
    [
        (3600, 3600, True),
        (3600, 3599, True),
        (3600, 3598, False),
        (3600, 0, False),
        (0.9, 0, None),
        (0.9, 1, None),
    ],
)
def test_clock_of_whole_seconds(moved_s: float, shown_s: int, shows_it: bool | None) -> None:
    answer = HostClock(moved_ns=round(moved_s * 1e9))
    assert shows(answer, view(1_700_000_000, 0, 0), view(1_700_000_000 + shown_s, 0, 0)) is shows_it


def test_clock_that_is_unknown() -> None:
    known, error = view(1e9, 0, 0), ClusterError("it broke")
    assert shows(jumped(), None, known) is shows(jumped(), known, error) is None
    assert "it broke" in own_words(known, error)
