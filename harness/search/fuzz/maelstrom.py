"""What a search may try on a program that speaks Maelstrom's protocol."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.fuzz.space import Space
from stormcellar.harness.search.phase import Budget

INTERVALS_S: Final = (2.0, 5.0, 10.0)


class MaelstromSpace(Space):
    """Such a program solves one workload, and usually has no disk. So the workload stays as it is, and the
    only fault is Maelstrom's own, the partition, unless the user names others."""

    first_runs = 1
    tries_per_run = 3
    usual_budget = Budget(runs=20)
    """These programs run in real time, and mostly wait."""

    def __init__(
        self, usual: Plan, given: Mapping[str, Any], supported: Sequence[str], definition: Definition
    ) -> None:
        faults = ["partition"] if "partition" in supported and len(usual.nodes) > 1 else []
        super().__init__(
            usual, {**given, "workload": usual.workload, "level": usual.level}, faults, definition
        )

    def proposal(self, number: int, seed: int, attempt: int = 0) -> dict[str, Any]:
        return {
            "faults": tuple(self.supported),
            "fault_interval_s": choice(fork(seed, "interval"), INTERVALS_S),
        }

    def within_budget(self, plan: Plan) -> dict[str, Any]:
        return {"fault_interval_s": min(plan.fault_interval_s, plan.time_limit_s / 2)}
