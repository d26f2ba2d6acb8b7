from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar.checkers.convergence import Convergence
from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.staleness import Staleness
from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimOptions
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator, Pending
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.store.core.messages import Delete, Done, Found, FoundCopies, Get, Inspect, Put
from stormcellar.store.core.options import QUIET
from stormcellar.workloads.final_reads import CONVERGENCE_TIMEOUT_S, POLL_INTERVAL_NS, AwaitConvergence
from stormcellar.workloads.kv import KEYS, RESTING_AFTER, RESTING_KEYS, KvWorkload
from tests.support.judged import judged
from tests.support.requests import first_request, performed

CTX = Context(0, (0,), (0,), {0: 0})


def kv(level: str = "quorum", keeps_acknowledged: bool = True) -> KvWorkload:
    return KvWorkload(level, 60, keeps_acknowledged)


def test_kv_operations_and_unique_values() -> None:
    generator: Generator | None = kv().generator(1)
    ops: list[Op] = []
    for _ in range(2000):
        assert generator is not None
        answer = generator.op(CTX)
        assert isinstance(answer, tuple)
        ops.append(answer[0])
        generator = answer[1]
    kinds = Counter("delete" if op.f == "write" and op.value is None else op.f for op in ops)
    assert kinds["read"] > kinds["write"] > 5 * kinds["delete"] > 0
    assert {op.key for op in ops[RESTING_AFTER:]} == {f"k{number}" for number in range(KEYS)}
    assert {op.key for op in ops[:RESTING_AFTER]} == {f"r{number}" for number in range(RESTING_KEYS)}
    written = [op.value for op in ops if op.value is not None]
    assert len(set(written)) == len(written)


def test_kv_requests_and_completions() -> None:
    work = kv("one")
    assert first_request(work, Op(f="read", key="k")) == Get("k", "one")
    assert first_request(work, Op(f="write", key="k", value=7)) == Put("k", b"7", "one")
    assert first_request(work, Op(f="write", key="k", value=None)) == Delete("k", "one")
    assert first_request(work, Op(f="copies", key="k")) == Inspect("k")
    assert performed(work, Op(f="read", key="k"), Found(1, b"7"))[1].value == 7
    assert performed(work, Op(f="write", key="k", value=7), Done(1))[1].type == "ok"
    copies = FoundCopies(1, {"n2": Found(0, None), "n1": Found(0, b"7")})
    assert performed(work, Op(f="copies", key="k"), copies)[1].value == {"n1": 7, "n2": None}
    assert [work.is_read_only(Op(f=f)) for f in ("read", "copies", "write")] == [True, True, False]


def test_kv_checkers_by_level() -> None:
    names = [[type(checker) for checker in kv(level).checkers()] for level in ("linearizable", "one")]
    assert names == [[Linearizable, FinalReads], [Convergence, Staleness, FinalReads]]
    assert kv("one").stream() is None


def rounds(differ: int) -> tuple[int, int]:
    """The number of `copies` operations and the end time, if the copies of one key differ in so many
    rounds."""
    generator: Generator | None = AwaitConvergence(tuple([f"k{number}" for number in range(KEYS)]))
    now, asked = 0, 0
    while generator is not None:
        answer = generator.op(CTX._replace(time=now))
        if isinstance(answer, Pending):
            assert answer.until is not None
            now, generator = answer.until, answer.generator or generator
            continue
        if answer is None:
            break
        op, generator = answer
        asked += 1
        assert generator is not None
        value = {"n1": 1, "n2": 2 if op.key == "k3" and asked <= differ * KEYS else 1}
        generator = generator.update(CTX._replace(time=now), replace(op, type="ok", value=value))
    return asked, now


@pytest.mark.parametrize("differ", [0, 1, 5])
def test_rounds_until_copies_are_equal(differ: int) -> None:
    asked, now = rounds(differ)
    assert asked == (differ + 1) * KEYS
    assert now == differ * POLL_INTERVAL_NS


def test_failed_copies_go_elsewhere() -> None:
    """The node of the first client stays down, and that client is always free."""
    generator: Generator = AwaitConvergence(("a", "b"))
    ctx, asked = CTX._replace(threads=(0, 1), free=(0, 1), processes={0: 0, 1: 1}), []
    while (answer := generator.op(ctx)) is not None:
        if isinstance(answer, Pending):
            ctx, generator = ctx._replace(time=answer.until), answer.generator or generator
            continue
        op, rest = answer
        assert rest is not None
        asked.append((op.key, op.process))
        is_served = op.process == 1 or op.key == "a"
        generator = rest.update(ctx, replace(op, type="ok" if is_served else "fail", value={"n2": 1}))
    assert asked == [("a", 0), ("b", 0), ("b", 1)]


def test_convergence_timeout_ends_rounds() -> None:
    _, now = rounds(10_000)
    assert now == CONVERGENCE_TIMEOUT_S * 1_000_000_000


PLAN = Plan(
    workload="kv",
    level="quorum",
    faults=("partition",),
    time_limit_s=6,
    fault_interval_s=2,
    rate=100,
    seed=3,
)


@pytest.mark.slow
def test_kv_finds_store_without_repair(tmp_path: Path) -> None:
    assert judged(PLAN, tmp_path / "sound", options=SimOptions(core=PACE)).status is Status.VALID
    alone = replace(QUIET, hints_max=0)
    never = judged(replace(PLAN, seed=5), tmp_path / "never", options=SimOptions(core=alone))
    assert never.status is Status.INVALID
    assert "still differ" in never.summary


@pytest.mark.slow
def test_kv_counts_losses_at_level_one(tmp_path: Path) -> None:
    plan = replace(PLAN, level="one")
    verdict = judged(plan, tmp_path, options=SimOptions(core=PACE))
    assert verdict.status is Status.VALID
