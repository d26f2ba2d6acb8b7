"""The picture of the network: its links and marks, and the faults of a counterexample."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import permutations
from pathlib import Path
from random import Random
from typing import Any
from xml.etree import ElementTree

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.html import page
from stormcellar.harness.one_run.report.html.network import NODES_MAX, Unheard, network
from stormcellar.nemesis.partition import SHAPES, draw_cut
from tests.support.sample_run import told
from tests.support.seeds import seeds

MS = 1_000_000
RING = {"n1": ["n3"], "n3": ["n1"], "n2": ["n3"]}


def names(count: int) -> list[str]:
    return [f"n{number}" for number in range(1, count + 1)]


def dots(svg: str) -> dict[tuple[float, float], str]:
    """The names of the nodes by their places."""
    found = {}
    for group in ElementTree.fromstring(svg).iter("g"):
        circle, text = group
        found[float(circle.get("cx", "")), float(circle.get("cy", ""))] = (text.text or "").split(" ")[0]
    return found


def links(svg: str) -> set[tuple[str, str]]:
    """The drawn links as (source, target); a line is two."""
    places = dots(svg)
    found: set[tuple[str, str]] = set()
    for path in ElementTree.fromstring(svg).iter("path"):
        begin_x, begin_y, end_x, end_y = map(float, re.findall(r"-?[\d.]+", path.get("d", ""))[:4])
        source = places[begin_x, begin_y]
        target = places[min(places, key=lambda at: (at[0] - end_x) ** 2 + (at[1] - end_y) ** 2)]
        new = {(source, target)} if path.get("class") == "arrow" else {(source, target), (target, source)}
        assert not new & found
        found |= new
    return found


def open_links(nodes: list[str], unheard: Unheard) -> set[tuple[str, str]]:
    return {
        (source, target) for source, target in permutations(nodes, 2) if source not in unheard.get(target, ())
    }


@pytest.mark.parametrize("count", range(2, NODES_MAX + 1))
@pytest.mark.parametrize("seed", seeds(5))
def test_links_of_random_partition(count: int, seed: int) -> None:
    nodes, random = names(count), Random(seed)
    cut = {node: [other for other in nodes if other != node and random.random() < 0.4] for node in nodes}
    assert links(network(nodes, cut, {}, "", "")) == open_links(nodes, cut)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("seed", seeds(3))
def test_links_of_each_shape(shape: str, seed: int) -> None:
    unheard = draw_cut(shape, names(7), seed).grudge
    assert links(network(names(7), unheard, {}, "", "")) == open_links(names(7), unheard)


def test_too_many_links_for_picture() -> None:
    assert "<svg" not in network(names(50), draw_cut("random", names(50), 1).grudge, {}, "", "")


def test_node_names_stay_text() -> None:
    name = '<script>"&\u202e'
    svg = network([name, "b"], {}, {name: "down"}, name, name)
    assert [each.tag for each in ElementTree.fromstring(svg).iter() if each.tag == "script"] == []
    assert "\u202e" not in svg


# Beside a counterexample ----------------------------------------------------------------------------------


def stale_run(healed_ms: int, **details: Any) -> RunSummary:
    """A partition from 10 ms on, between a write and a stale read at 20 ms, and n2 killed at 12 ms."""
    cut = {"shape": "random", "grudge": RING}
    history = [
        Op(0, 1 * MS, 1, "invoke", "write", "k", 1),
        Op(1, 2 * MS, 1, "ok", "write", "k", 1),
        Op(2, 10 * MS, NEMESIS, "info", "partition", None, cut),
        Op(3, 12 * MS, NEMESIS, "info", "kill", None, {"nodes": ["n2"]}),
    ]
    healing = Op(0, healed_ms * MS, NEMESIS, "info", "heal-partition")
    reads = [Op(0, 20 * MS, 2, "invoke", "read", "k"), Op(0, 22 * MS, 2, "ok", "read", "k")]
    history += sorted([healing, *reads], key=lambda op: op.time)
    start = history.index(reads[0])
    end = history.index(reads[1])
    operations = [
        told(1, "write", 1, "ok", (0, 1), (1, 2)),
        told(2, "read", None, "ok", (start, end), (20, 22)),
    ]
    explanation = ["process 2 read nil, which is stale", "it began as nil"]
    found = {"operations": operations, "explanation": explanation, "blocked_at": end, **details}
    wrong = Verdict("linearizable", Status.INVALID, f"key k: {explanation[0]}", found)
    other = Verdict(
        "sessions", Status.INVALID, "a session went back", found | {"explanation": ["it is worse"]}
    )
    entries = [
        FaultEntry("partition", "partition", cut, 0.009, 0.010, True, "", healed_ms / 1000),
        FaultEntry("kill", "kill", {"nodes": ["n2"]}, 0.012, 0.012, True),
        FaultEntry("clock", "clock-bump", {"offsets_ms": {"n1": 5}}, 0.001, 0.001, False),
    ]
    plan = Plan(nodes=("n1", "n2", "n3"))
    verdict = Verdict("run", Status.INVALID, wrong.summary, parts=(wrong, other))
    return RunSummary(plan, history, verdict, entries, "", Path("runs/x"))


def figure(run: RunSummary) -> str:
    found = re.search(r'<figure class="moment">(<svg.*?</svg>)(.*?)</figure>', page(run))
    assert found is not None
    assert "partition" in found[2] or "kill" in found[2]
    return found[1]


def marks(svg: str) -> Mapping[str | None, str | None]:
    return {
        text.text: group.get("class")
        for group in ElementTree.fromstring(svg).iter("g")
        for _, text in [group]
    }


def test_network_during_decisive_operation() -> None:
    svg = figure(stale_run(30))
    assert links(svg) == open_links(["n1", "n2", "n3"], RING)
    assert marks(svg) == {"n1": "", "n2 down": "down", "n3": ""}


def test_network_after_partition() -> None:
    assert links(figure(stale_run(15))) == open_links(["n1", "n2", "n3"], {})


def test_bars_of_faults_between_events() -> None:
    text = page(stale_run(15))
    spans = re.findall(r'<tr class="([^"]*)">.*?<rect x="([\d.]+)%" width="([\d.]+)%"', text)[:4]
    rows = [(kind, float(left), float(left) + float(width)) for kind, left, width in spans]
    write, read, partition, kill = rows
    assert [kind for kind, _, _ in rows] == ["ok", "bad", "fault", "fault"]
    assert write[2] < partition[1] <= partition[2] < read[1]
    assert write[2] < kill[1] < read[1]
    assert kill[2] == 100


@pytest.mark.parametrize("model", [{}, {"model": "register"}])
def test_sentence_stands_once(model: dict[str, str]) -> None:
    text = page(stale_run(30, **model)).casefold()
    for sentence in (
        "process 2 read nil, which is stale",
        "it began as nil",
        "it is worse",
        "a session went back",
    ):
        assert text.count(sentence) == 1
