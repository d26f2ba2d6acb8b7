"""Each claim of a demo fails with the figures that contradict it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from stormcellar.harness.commands.demos.base import Conditions
from stormcellar.harness.commands.demos.table import Rows, Served
from tests.harness.commands.demos.demo_runs import DEMOS as RUNS
from tests.harness.commands.demos.demo_runs import SEED, Recorded


def share(served: int, asked: int = 100) -> Served:
    return Served(asked, served, 1.0, 2.0)


def lists(setting: str, **counts: int | None) -> tuple[dict[str, str], dict[str, Any]]:
    return {"setting": setting}, {"counts": counts}


def serves(setting: str, phase: str, side: str, served: Served) -> tuple[dict[str, str], dict[str, Any]]:
    return {"setting": setting}, {"served": {phase: {side: served}}}


CAP = [
    (*lists("one, siblings", lost=1), "one, siblings: no acknowledged adds are lost"),
    (*lists("quorum", stale_reads=1), "quorum: no reads are stale"),
    (*lists("one, lww", lost=0), "one, lww: some acknowledged adds are lost"),
    (*lists("quorum", lost=None), "quorum: no acknowledged adds are lost"),
    (*lists("one, siblings", stale_reads=0), "one, siblings: some reads are stale"),
    (*lists("linearizable", acknowledged=0), "linearizable: no acknowledged adds are lost"),
    (*serves("quorum", "during", "minority", share(1)), "quorum: the minority side is refused"),
    (*serves("quorum", "during", "minority", share(0, 0)), "quorum: the minority side is refused"),
    (*serves("quorum", "during", "majority", share(90)), "quorum: the majority side is served"),
    (*serves("one, lww", "during", "minority", share(90)), "one, lww: the minority side is served"),
    (*serves("one, lww", "after", "minority", share(90)), "after the partition both sides are served"),
    (*serves("one, lww", "before", "majority", share(90)), "before the partition both sides are served"),
    ({"setting": "quorum"}, {"bit": False}, "every partition took effect"),
    ({"setting": "quorum"}, {"converge_s": None}, "quorum: all replicas become equal"),
]
PACELC = [
    ({"level": "one"}, {"read_p50": 95.0}, "`one` is answered in the region"),
    ({"level": "one"}, {"stale": 0}, "`one` has stale reads"),
    ({"level": "quorum"}, {"read_p50": 3.0}, "`quorum` and `linearizable` wait"),
    ({"level": "all"}, {"write_p50": 95.0}, "`all` waits for the farthest"),
    ({"level": "linearizable"}, {"stale": 1}, "no stale reads"),
    ({"placement": "all in eu"}, {"write_p50": 95.0}, "all replicas in one region"),
    ({"level": "quorum"}, {"refused": 1}, "only `linearizable` refuses"),
]
QUORUM = [
    ({"sloppy": True}, {"bitten": {"partition": 0}}, "each fault took effect"),
    ({"quorums": "R=1 W=3"}, {"stale": 1}, "R + W > N: no stale reads"),
    ({"quorums": "R=3 W=1"}, {"lost": 1}, "R + W > N: no lost writes"),
    ({"kind": "R + W <= N"}, {"stale": 0}, "R + W <= N: stale reads"),
    ({"kind": "R + W > N"}, {"surfaced": 0}, "failed writes that were read"),
    ({"kind": "R + W > N"}, {"took_back": 0}, "reverted an unacknowledged write"),
    ({"kind": "R + W > N"}, {"linearizable": None}, "some histories are not linearizable"),
    ({"sloppy": True}, {"writes": share(30)}, "sloppy quorums serve more writes"),
    ({"quorums": "R=3 W=1"}, {"reads": share(99)}, "fewer reads are served with all replicas"),
    ({"quorums": "R=1 W=3"}, {"writes": share(99)}, "fewer writes are served with all replicas"),
    ({"sloppy": True}, {"stale": 0}, "R + W > N, but sloppy quorums: stale reads"),
    ({"bent": True}, {"stale": 0}, "R + W > N, but clock skew: stale reads"),
    ({"quorums": "R=1 W=1"}, {"equal": False}, "all replicas become equal"),
]
TRANSACTIONS = [
    ({"way": "saga"}, {"effects": 0}, "the fault took effect"),
    ({"way": "none"}, {"missing": 0}, "without a transaction"),
    ({"way": "two-phase"}, {"missing": 1}, "two-phase commit conserves"),
    ({"way": "consensus"}, {"missing": None}, "consensus commit conserves"),
    ({"way": "saga"}, {"missing": -1}, "saga conserves"),
    ({"way": "consensus"}, {"intermediate": 1}, "no read sees half"),
    ({"way": "saga"}, {"intermediate": 0}, "money in transit"),
    ({"way": "two-phase"}, {"in_doubt_s": 0.0}, "a dead coordinator"),
    ({"way": "saga"}, {"compensations": 0}, "sagas return money"),
]
SERVICES = [
    ({"fault": "pause"}, {"effects": 0}, "each fault took effect"),
    ({"fault": "kill"}, {"oversold": 1}, "the stock is never negative"),
    ({"fault": "kill"}, {"paid_twice": 1}, "no order is paid twice"),
    ({"fault": "kill"}, {"unsettled": 1}, "shipped or refunded"),
    ({"fault": "kill"}, {"misreported": 1}, "refused ones are not"),
    ({"fault": "none"}, {"orders": share(100)}, "takes longer in three services"),
    ({"fault": "kill", "design": "services"}, {"refused": 9}, "crashes cost two copies the fewest"),
    ({"fault": "restart", "design": "copies"}, {"refused": 99}, "releases cost two copies the fewest"),
    ({"design": "services"}, {"refunds": 0}, "late payments are refunded"),
    ({"fault": "partition"}, {"refused": 0}, "partitions refuse orders"),
    ({"design": "services"}, {"duplicates": 0}, "repeated requests are recognized"),
]
DEMOS = {"cap": CAP, "pacelc": PACELC, "quorum": QUORUM, "services": SERVICES, "transactions": TRANSACTIONS}


def merged(old: Any, new: Any) -> Any:
    """`new`, in which dictionaries only replace their own keys of `old`."""
    if not isinstance(new, dict):
        return new
    return {**old, **{key: merged(old.get(key), value) for key, value in new.items()}}


@pytest.mark.real
@pytest.mark.parametrize(
    ("name", "where", "change", "broken"), [(name, *case) for name, cases in DEMOS.items() for case in cases]
)
def test_claim_fails_with_its_figures(
    name: str, where: dict[str, Any], change: dict[str, Any], broken: str, recorded: Callable[[str], Recorded]
) -> None:
    rows = Rows(
        {**row, **{figure: merged(row[figure], value) for figure, value in change.items()}}
        if all(row[figure] == value for figure, value in where.items())
        else row
        for row in recorded(name).rows
    )
    (failed,) = [claim.text for claim in RUNS[name].shown(Conditions(SEED), rows).claims if not claim.holds]
    assert broken in failed
