"""A run that proves nothing must not be valid: its faults have no effect, its operations never succeed, or
its checker gives up or fails. The same run without these flaws is valid."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.generators import limit, map_ops
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.cluster import Evidence, Grudge
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.workloads.register import RegisterWorkload
from tests.support.judged import judged

FAULTS = ("partition", "kill", "pause", "clock")
NEVER_WRITTEN = -1

PLAN = Plan(
    nodes=node_names(3),
    faults=("partition",),
    fault_interval_s=2,
    time_limit_s=6,
    rate=40,
    concurrency=5,
    seed=1,
)


class Untouched(SimCluster):
    """Its faults report that they had no effect."""

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        return Evidence(False, "nothing happened")

    async def cut(self, grudge: Grudge) -> Evidence:
        return Evidence(False, "nothing happened")

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        return Evidence(False, "nothing happened")

    pause = kill


class Failing(Checker):
    name = "failing"

    def check(self, history: list[Op]) -> NoReturn:
        raise RuntimeError("out of order")


class JudgedBy(RegisterWorkload):
    """The register workload with another checker."""

    def __init__(self, checker: Checker) -> None:
        super().__init__("linearizable", 60)
        self._checker = checker

    def checkers(self) -> list[Checker]:
        return [self._checker]


class Hopeless(RegisterWorkload):
    """Each cas expects a value that is never written."""

    def generator(self, seed: int) -> Generator:
        return map_ops(self._expect_nothing_real, super().generator(seed))

    def _expect_nothing_real(self, op: Op) -> Op:
        return replace(op, value=[NEVER_WRITTEN, op.value[1]]) if op.f == "cas" else op


class Silent(RegisterWorkload):
    """No operations."""

    def generator(self, seed: int) -> Generator:
        return limit(0, super().generator(seed))


def part(verdict: Verdict, checker: str) -> Verdict:
    return next(part for part in verdict.parts if part.checker == checker)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_run_with_ineffective_fault_is_vacuous(fault: str, tmp_path: Path) -> None:
    plan = replace(PLAN, faults=(fault,))
    assert judged(plan, tmp_path / "1").status is Status.VALID
    untouched = judged(plan, tmp_path / "2", cluster=Untouched)
    assert untouched.status is Status.VACUOUS
    assert part(untouched, "faults").parts[0].details["bit"] == 0


@pytest.mark.slow
def test_one_ineffective_fault_makes_run_vacuous(tmp_path: Path) -> None:
    class HalfTouched(SimCluster):
        kill = Untouched.kill

    verdict = judged(replace(PLAN, faults=("partition", "kill")), tmp_path, cluster=HalfTouched)
    assert verdict.status is Status.VACUOUS
    assert verdict.summary.startswith("faults: ")


def test_operation_kind_without_success(tmp_path: Path) -> None:
    verdict = judged(PLAN, tmp_path, workload=Hopeless("linearizable", 60))
    assert verdict.status is Status.VACUOUS
    assert "cas operations succeeded" in part(verdict, "stats").summary


def test_no_operation_at_all_shows_nothing(tmp_path: Path) -> None:
    verdict = judged(replace(PLAN, faults=()), tmp_path, workload=Silent("linearizable", 60))
    assert verdict.status is Status.VACUOUS


def test_fault_with_failing_checker(tmp_path: Path) -> None:
    verdict = judged(PLAN, tmp_path, workload=JudgedBy(Failing()))
    assert verdict.status is Status.UNKNOWN
    assert part(verdict, "failing").summary.startswith("the checker failed: RuntimeError: out of order;")


def test_fault_with_undecided_checker(tmp_path: Path) -> None:
    verdict = judged(PLAN, tmp_path, workload=JudgedBy(Linearizable(CasRegister(), steps=100)))
    assert verdict.status is Status.UNKNOWN
    assert part(verdict, "linearizable").status is Status.UNKNOWN
