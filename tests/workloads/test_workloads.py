"""The workloads set, set-full, counter, queue, monotonic, sessions and unique-ids."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimOptions
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Generator
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.store.core.messages import (
    Cas,
    ChangeElements,
    Done,
    Failed,
    Found,
    FoundCopies,
    FoundCount,
    FoundElements,
    Get,
    Increment,
    Inspect,
    Put,
    Response,
)
from stormcellar.workloads.counter import CounterWorkload, MonotonicWorkload
from stormcellar.workloads.queue import Drain, QueueWorkload
from stormcellar.workloads.sessions import SessionsWorkload
from stormcellar.workloads.set import SetFullWorkload, SetWorkload, demand_of
from stormcellar.workloads.unique_ids import UniqueIdsWorkload
from tests.support.judged import judged
from tests.support.requests import first_request, performed

CTX = Context(0, (0,), (0,), {0: 0})
LIN = "linearizable"
NAMES = ("set", "set-full", "counter", "queue", "monotonic", "sessions", "unique-ids")


def made(name: str, level: str) -> Workload:
    return catalog.workload_of(Plan(workload=name, level=level))


def asked(work: Workload, count: int) -> list[Op]:
    generator: Generator | None = work.generator(1)
    ops: list[Op] = []
    for _ in range(count):
        assert generator is not None
        answer = generator.op(CTX)
        assert isinstance(answer, tuple)
        assert answer == generator.op(CTX), "a second call returns the same"
        assert generator.op(CTX._replace(free=())) is PENDING
        ops.append(answer[0])
        generator = answer[1]
    return ops


@pytest.mark.parametrize("level", [LIN, "quorum", "one,sloppy"])
@pytest.mark.parametrize("name", NAMES)
def test_every_operation_has_request(name: str, level: str) -> None:
    work = made(name, level)
    for op in asked(work, 200):
        body = first_request(work, op)
        assert isinstance(body, Get | Put | Increment | ChangeElements)
        assert body.level == level
        assert body.key == op.key
    with pytest.raises(ValueError, match=f"{name} has .*'sing'"):
        first_request(work, Op(f="sing", key="k"))


@pytest.mark.parametrize("name", NAMES)
def test_generated_values_are_unique(name: str) -> None:
    kinds = Counter(op.f for op in asked(made(name, LIN), 600))
    assert min(kinds.values()) > 20
    values = [op.value for op in asked(made(name, LIN), 600) if op.value is not None]
    if name != "counter":
        assert len(set(values)) == len(values)


ADD = Op(f="add", key="k", value=7)
INCREMENT = Op(f="increment", key="k")
GENERATE = Op(f="generate", key="k")
ENQUEUE, DEQUEUE = Op(f="enqueue", key="k", value=7), Op(f="dequeue", key="k")
READ = Op(f="read", key="k")


@pytest.mark.parametrize(
    ("work", "op", "held", "after", "value"),
    [
        (SetWorkload("cas", LIN), ADD, None, b"7", 7),
        (SetWorkload("cas", LIN), ADD, b"3,5", b"3,5,7", 7),
        (SetFullWorkload("cas", LIN, "linearizable"), ADD, b"3", b"3,7", 7),
        (CounterWorkload(LIN, True), ADD, None, b"7", 7),
        (CounterWorkload(LIN, True), replace(ADD, value=-2), b"1", b"-1", -2),
        (MonotonicWorkload(LIN), INCREMENT, None, b"1", 1),
        (MonotonicWorkload(LIN), INCREMENT, b"9", b"10", 10),
        (UniqueIdsWorkload(LIN), GENERATE, b"9", b"10", "k-10"),
        (QueueWorkload(LIN, 60), ENQUEUE, None, b"7", 7),
        (QueueWorkload(LIN, 60), ENQUEUE, b"3,5", b"3,5,7", 7),
        (QueueWorkload(LIN, 60), DEQUEUE, b"3,5", b"5", 3),
        (QueueWorkload(LIN, 60), DEQUEUE, b"3", b"", 3),
    ],
)
def test_read_then_cas(work: Workload, op: Op, held: bytes | None, after: bytes, value: Any) -> None:
    bodies, done = performed(work, op, Found(1, held), Done(2))
    assert bodies == [Get("k", LIN), Cas("k", held, after, LIN)]
    assert (done.type, done.f, done.value) == ("ok", op.f, value)
    assert not work.is_read_only(op)


@pytest.mark.parametrize(
    ("work", "op", "after"),
    [
        (SetWorkload("put", "quorum"), ADD, b"3,7"),
        (QueueWorkload("quorum", 60), ENQUEUE, b"3,7"),
        (UniqueIdsWorkload("quorum"), GENERATE, b"4"),
    ],
)
def test_read_then_blind_write(work: Workload, op: Op, after: bytes) -> None:
    bodies, done = performed(work, op, Found(1, b"3"), Done(2))
    assert bodies == [Get("k", "quorum"), Put("k", after, "quorum")]
    assert done.type == "ok"


@pytest.mark.parametrize("held", [None, b""])
def test_dequeue_from_empty_queue(held: bytes | None) -> None:
    bodies, done = performed(QueueWorkload(LIN, 60), DEQUEUE, Found(1, held))
    assert (len(bodies), done.type, done.value) == (1, "ok", None)


def test_one_request_to_convergent_types() -> None:
    sets, counters = SetWorkload("set", "one"), CounterWorkload("one", False)
    assert performed(sets, ADD, Done(1)) == (
        [ChangeElements("k", (b"7",), (), "one")],
        replace(ADD, type="ok"),
    )
    assert performed(counters, ADD, Done(1)) == ([Increment("k", 7, "one")], replace(ADD, type="ok"))
    bodies, done = performed(MonotonicWorkload("one"), INCREMENT, Done(1))
    assert bodies == [Increment("k", 1, "one")]
    assert (done.type, done.f, done.value) == ("ok", "increment", None)


@pytest.mark.parametrize(
    ("work", "response", "value"),
    [
        (SetWorkload("set", "one"), FoundElements(1, (b"10", b"9", b"x")), [9, 10, "x"]),
        (SetWorkload("cas", LIN), Found(1, b"9,10"), [9, 10]),
        (SetWorkload("cas", LIN), Found(1, None), []),
        (CounterWorkload("one", False), FoundCount(1, -3), -3),
        (CounterWorkload(LIN, True), Found(1, b"-3"), -3),
        (CounterWorkload(LIN, True), Found(1, None), 0),
        (MonotonicWorkload("one"), FoundCount(1, 3), 3),
        (SessionsWorkload("one"), Found(1, b"3"), 3),
    ],
)
def test_value_of_read(work: Workload, response: Response, value: Any) -> None:
    _, done = performed(work, READ, response)
    assert (done.type, done.f, done.value) == ("ok", "read", value)
    assert work.is_read_only(READ)


def test_values_of_copies() -> None:
    look = Op(f="copies", key="k")
    odd = Failed(0, "too-large", "")
    for work, response, shown in (
        (SetWorkload("set", "one"), FoundElements(0, (b"3",)), [3]),
        (CounterWorkload("one", False), FoundCount(0, 3), 3),
        (SessionsWorkload("one"), Found(0, b"3"), 3),
    ):
        assert isinstance(work, SetWorkload | CounterWorkload | SessionsWorkload)
        assert first_request(work, look) == Inspect("k")
        _, done = performed(work, look, FoundCopies(1, {"n2": odd, "n1": response}))
        assert done.value == {"n1": shown, "n2": repr(odd)}


def test_set_demand_of_each_level() -> None:
    levels = (LIN, "quorum", "r=1,w=3", "one", "quorum,sloppy", "r=1,w=1")
    demands = ["linearizable", "acknowledged", "acknowledged", "eventual", "eventual", "eventual"]
    assert [demand_of(level, 3) for level in levels] == demands


@pytest.mark.parametrize(
    ("level", "fault", "keeps"),
    [
        ("one", "rot", False),
        ("one", "kill", True),
        ("quorum", "rot", True),
        ("quorum,sloppy", "membership", False),
    ],
)
def test_lost_single_copies_are_allowed(level: str, fault: str, keeps: bool) -> None:
    history = [Op(process=0, f="add", value=7), Op(process=0, type="ok", f="add", value=7)]
    lost = [Op(process=1, f="read"), Op(process=1, type="ok", f="read", value=[])]
    for name in ("set", "set-full"):
        work = catalog.workload_of(Plan(workload=name, level=level, faults=(fault,)))
        assert (work.checkers()[0].check([*history, *lost]).status is Status.INVALID) == keeps
    lost[1] = replace(lost[1], value=0)
    work = catalog.workload_of(Plan(workload="counter", level=level, faults=(fault,)))
    assert (work.checkers()[0].check([*history, *lost]).status is Status.INVALID) == keeps


def test_drain_until_queue_is_empty() -> None:
    drain: Generator = Drain("q")
    for value in (5, 6, None):
        answer = drain.op(CTX)
        assert isinstance(answer, tuple)
        op, left = answer
        assert left is not None
        assert left.op(CTX) is PENDING, "one at a time"
        drain = left.update(CTX, op).update(CTX, replace(op, type="ok", value=value))
    assert drain.op(CTX) is None


def test_drain_ends_after_failures() -> None:
    drain: Generator | None = Drain("q")
    asked_for = 0
    while drain is not None and (answer := drain.op(CTX)) is not None:
        assert isinstance(answer, tuple)
        op, left = answer
        assert left is not None
        drain = left.update(CTX, replace(op, type="fail"))
        asked_for += 1
    assert asked_for == 60


# Whole runs ------------------------------------------------------------------------------------------------

STORM = Plan(
    faults=("partition", "kill", "pause", "clock"),
    time_limit_s=4,
    fault_interval_s=1,
    rate=150,
    concurrency=5,
)
SIM = SimOptions(core=PACE)


def verdict_on(plan: Plan, run_dir: Path, work: Workload | None = None) -> dict[str, Verdict]:
    whole = judged(plan, run_dir, options=SIM, workload=work)
    return {part.checker: part for part in whole.parts}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "level"),
    [
        *[(name, LIN) for name in NAMES],
        ("set", "one"),
        ("set-full", "quorum"),
        ("counter", "quorum"),
        ("counter", "one,sloppy"),
    ],
)
def test_workloads_are_valid_where_promised(name: str, level: str, tmp_path: Path) -> None:
    parts = verdict_on(replace(STORM, workload=name, level=level, seed=3), tmp_path)
    assert {part.status for part in parts.values()} == {Status.VALID}, parts
    assert {name, "faults"} <= parts.keys()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "level"),
    [("queue", "quorum"), ("unique-ids", "quorum"), ("monotonic", "one"), ("sessions", "one")],
)
def test_workloads_find_violations_at_weak_levels(name: str, level: str, tmp_path: Path) -> None:
    parts = verdict_on(replace(STORM, workload=name, level=level, seed=1), tmp_path)
    assert parts[name].status is Status.INVALID, parts


@pytest.mark.slow
@pytest.mark.parametrize(
    "work",
    [
        SetWorkload("put", "one"),
        SetFullWorkload("set", "one", "acknowledged"),
        CounterWorkload("one", every_read=True),
    ],
)
def test_workloads_find_more_than_promised(work: Workload, tmp_path: Path) -> None:
    """Workloads that judge by the promises of a level must find more than it promises."""
    parts = verdict_on(replace(STORM, level="one", seed=1), tmp_path, work)
    assert parts[work.name].status is Status.INVALID, parts
