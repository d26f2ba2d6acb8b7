"""Lost writes and stale reads behind a primary, compared with what a simulated failover lost."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import NEMESIS, Op, OpPair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import Register
from stormcellar.checkers.operations import counterexample
from stormcellar.checkers.verdict import Status, Verdict

NODES = ("n1", "n2", "n3")
STEP_NS = 10_000_000


@dataclass
class Replicated:
    """A register with a primary, whose log the others copy late. `lost`: the acknowledged writes that a
    failover removed."""

    rng: Random
    reads_copies: bool
    primary: str = "n1"
    logs: dict[str, list[Any]] = field(default_factory=lambda: {node: [None] for node in NODES})
    lost: set[Any] = field(default_factory=set)

    def copy(self) -> None:
        source = self.logs[self.primary]
        for log in self.logs.values():
            log += source[len(log) : len(log) + self.rng.randrange(2)]

    def fail_over(self) -> None:
        """The node with the longest copy takes the place of the primary."""
        before = self.logs[self.primary]
        others = [node for node in NODES if node != self.primary]
        self.primary = max(others, key=lambda node: len(self.logs[node]))
        kept = self.logs[self.primary]
        self.lost |= set(before) - set(kept)
        self.logs = {node: log[: len(kept)] for node, log in self.logs.items()}


def recorded(store: Replicated, fails_over: bool) -> list[Op]:
    """Operations through random nodes. The primary is killed once, and each node is read at the end."""
    rng, events = store.rng, list[Op]()

    def record(op: Op) -> None:
        events.append(replace(op, index=len(events), time=len(events) * STEP_NS))

    def ask(node: str, f: str, value: Any) -> None:
        asked = Op(process=NODES.index(node), f=f, value=value, node=node)
        record(asked)
        via = node if f == "read" and store.reads_copies else store.primary
        if f == "write":
            store.logs[via].append(value)
        answer = value if f == "write" else store.logs[via][-1]
        record(replace(asked, type="ok", value=answer, via=via))

    for number in range(1, 40):
        if number == 20 and fails_over:
            killed = {"nodes": [store.primary]}
            store.fail_over()
            for f in ("kill", "start"):
                record(Op(process=NEMESIS, type="info", f=f, value=killed))
        writes = rng.random() < 0.4
        ask(rng.choice(NODES), "write" if writes else "read", number if writes else None)
        if rng.random() < 0.5:
            store.copy()
    for _ in range(40):
        store.copy()
    for node in NODES:
        ask(node, "read", None)
    return events


@pytest.mark.slow
@pytest.mark.parametrize(("reads_copies", "fails_over"), [(False, True), (True, False)])
def test_reason_agrees_with_failover(reads_copies: bool, fails_over: bool) -> None:
    found = Counter[str]()
    for seed in range(200):
        store = Replicated(Random(seed), reads_copies)
        verdict = Linearizable(Register()).check(recorded(store, fails_over))
        if verdict.status is Status.INVALID:
            found[verdict.details["anomaly"]] += 1
            assert (verdict.details["anomaly"] == "lost write") == (verdict.details["missed"] in store.lost)
    assert found["lost write" if fails_over else "stale read"] > 50
    assert len(found) == 1


def test_faults_are_those_of_answering_node() -> None:
    """`n2` was asked and had a fault, but `n3` answered."""

    class Blames:
        name = "mine"

        def check(self, history: list[Op]) -> Verdict:
            read = OpPair(history[1], history[2], 1, 2)
            return Verdict(self.name, Status.INVALID, "no", {"operations": counterexample([read])})

    asked = Op(process=1, f="read", node="n2", time=1)
    for struck, situation in (("n2", ""), ("n3", "paused since 0.0 s")):
        fault = Op(process=NEMESIS, type="info", f="pause", value={"nodes": [struck]}, time=0)
        verdict = check_all([Blames()], [fault, asked, replace(asked, type="ok", via="n3", time=2)])
        assert verdict.parts[0].details["operations"][0]["situation"] == situation
        assert ("n3: paused" in verdict.summary) == bool(situation)
