"""Smaller versions of a run are consistent in themselves."""

from __future__ import annotations

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.search.shrink.edits import Case, sooner, with_needed_faults, with_nodes

GRUDGE = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
CASE = Case(
    Plan(nodes=node_names(3), concurrency=9, faults=("kill", "partition")),
    [
        Op(time=10, process=NEMESIS, f="partition", value={"shape": "one", "grudge": GRUDGE}),
        Op(time=20, process=3, f="write", node="n1"),
        Op(time=9_000_000_000, process=5, f="read", node="n3"),
        Op(time=9_000_000_001, process=8, f="read", node="n3"),
    ],
)


def test_remaining_clients_ask_the_same_nodes() -> None:
    plan, operations, _ = with_nodes(CASE, ["n1", "n3"])
    assert operations[0].value["grudge"] == {"n1": ["n3"], "n3": ["n1"]}
    asked = [plan.nodes[op.process % 2] for op in operations if isinstance(op.process, int)]
    assert asked == [op.node for op in operations[1:]] == ["n1", "n3", "n3"]
    assert (plan.concurrency, plan.replication) == (4, 2)
    assert with_nodes(CASE, ["n1", "n3"], one_client=True).plan.concurrency == 2


def test_faults_that_no_longer_occur_are_not_asked_for() -> None:
    assert with_needed_faults(CASE).plan.faults == ("partition",)
    assert with_needed_faults(Case(CASE.plan, CASE.operations[1:])).plan.faults == ()


def test_shorter_pauses_keep_the_order() -> None:
    for case in sooner(CASE):
        times = [op.time for op in case.operations]
        assert times == sorted(times)
        assert times[-1] < 9_000_000_000
