"""The checkers of a run by what its system promises, and by `--expect`."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.durability import Durability
from stormcellar.checkers.history import Op
from stormcellar.checkers.promises import Promises
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.analysis.promises import check_expectation, checkers_of, is_linearizable
from stormcellar.harness.one_run.assembly import catalog

ETCD = {"linearizable": "linearizable", "serializable": "sequential"}


def etcd(level: str = "linearizable", **options: Any) -> Plan:
    """A plan for a described database."""
    operations = ("cas", "read", "write")
    described: Any = {"system": "etcd", "promises": ETCD, "operations": operations, "offers": ()}
    return Plan(cluster="netns", level=level, **described, **options)


def database(expect: str) -> Plan:
    """A plan for transactions on a described database."""
    promises = {"linearizable": "linearizable"}
    return Plan(
        system="postgresql",
        cluster="netns",
        workload="txn-list-append",
        promises=promises,
        operations=("txn",),
        offers=(),
        expect=expect,
    )


def names(plan: Plan) -> list[str]:
    workload = catalog.asked_for(plan)[0]
    return [checker.name for checker in checkers_of(plan, workload)]


@pytest.mark.parametrize(
    ("plan", "found"),
    [
        (Plan(), ["linearizable", "last-reads"]),
        (Plan(expect="linearizable"), ["linearizable", "last-reads"]),
        (Plan(expect="causal"), ["promises", "durability", "last-reads"]),
        (Plan(workload="list-append"), ["isolation", "durability"]),
        (Plan(workload="sessions"), ["sessions", "durability", "last-reads"]),
        (
            Plan(workload="kv", level="quorum", expect="linearizable"),
            ["promises", "convergence", "staleness", "last-reads"],
        ),
        (Plan(workload="queue", expect="linearizable"), ["queue", "linearizable"]),
        (etcd(), ["linearizable", "last-reads"]),
        (replace(database(""), promises=ETCD, level="serializable"), ["isolation", "durability"]),
        (etcd("linearizable,serializable"), ["promises", "durability", "copies", "last-reads"]),
        (etcd("serializable"), ["promises", "durability", "copies", "last-reads"]),
        (etcd("serializable", expect="linearizable"), ["promises", "durability", "copies", "last-reads"]),
    ],
)
def test_checkers_by_promise(plan: Plan, found: list[str]) -> None:
    assert names(plan) == found


@pytest.mark.parametrize(
    ("expect", "status"),
    [("causal", Status.VALID), ("snapshot-isolation", Status.INVALID), ("linearizable", Status.INVALID)],
)
def test_expected_isolation_of_workload(expect: str, status: Status) -> None:
    plan = database(expect)
    checker = checkers_of(plan, catalog.asked_for(plan)[0])[0]
    steps = [["r", "x", None], ["append", "x", 1]], [["r", "x", None], ["append", "x", 2]]
    begun = [Op(process=i, f="txn", value=value) for i, value in enumerate(steps)]
    read = [
        Op(process=0, f="txn", value=[["r", "x", None]]),
        Op(process=0, type="ok", f="txn", value=[["r", "x", [1, 2]]]),
    ]
    assert checker.check([*begun, *(replace(op, type="ok") for op in begun), *read]).status is status


@pytest.mark.parametrize(
    ("plan", "keeps"),
    [
        (etcd("serializable"), True),
        (etcd("serializable", may_lose=("serializable",)), False),
        (etcd("serializable", may_lose=("linearizable",)), True),
        (etcd("serializable", faults=("rot",)), False),
        (Plan(workload="rw-register"), True),
        (Plan(workload="rw-register", level="quorum"), False),  # clocks are skewed
        (Plan(workload="rw-register", level="quorum", faults=("kill",)), True),
        (Plan(workload="list-append", level="quorum", faults=("kill",)), False),
        (Plan(workload="sessions", level="one", faults=("kill",)), False),
    ],
)
def test_runs_that_may_lose_data(plan: Plan, keeps: bool) -> None:
    checkers = checkers_of(plan, catalog.asked_for(plan)[0])
    (durability,) = [each for each in checkers if isinstance(each, Durability)]
    write, read = (
        Op(process=0, f="write", key="k", value=1, node="n1"),
        Op(process=0, f="read", key="k", node="n1"),
    )
    verdict = durability.check([write, replace(write, type="ok"), read, replace(read, type="ok")])
    assert verdict.status is (Status.INVALID if keeps else Status.VALID)
    assert len(verdict.details["lost" if keeps else "may_be_lost"]) == 1


def test_level_of_operations_without_one() -> None:
    plan = etcd("serializable")
    checker = checkers_of(plan, catalog.workload_of(plan))[0]
    assert isinstance(checker, Promises)
    assert next(iter(checker.levels)) == "serializable"


@pytest.mark.parametrize(
    "plan",
    [
        Plan(workload="set", expect="linearizable"),
        replace(etcd("snapshot"), promises={"snapshot": "snapshot-isolation"}),
        Plan(expect="snapshot-isolation"),
        database("sequential"),
    ],
)
def test_options_that_do_not_fit(plan: Plan) -> None:
    with pytest.raises(PlanError):
        check_expectation(plan, catalog.asked_for(plan)[0])


def test_violations_that_count() -> None:
    weak = etcd("linearizable,serializable")
    assert not is_linearizable(weak)
    assert is_linearizable(etcd("linearizable"))
    assert is_linearizable(etcd("serializable", expect="linearizable"))
