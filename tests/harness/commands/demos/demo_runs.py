"""The parts of demos that tests run, and runs with histories of their own."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.commands.demos import cap, pacelc, quorum, services, traces, transactions
from stormcellar.harness.commands.demos.base import Conditions, Shown
from stormcellar.harness.commands.demos.runs import DemoOfRuns, Part
from stormcellar.harness.commands.demos.table import Rows
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import RunSummary

SEED = 1


def shortened(demo: DemoOfRuns, time_limit_s: float) -> DemoOfRuns:
    """Long enough for its claims, with any seed."""
    return replace(demo, settings={**demo.settings, "time_limit_s": time_limit_s})


DEMOS: dict[str, DemoOfRuns] = {
    demo.name: demo
    for demo in (
        *(cap.DEMO, pacelc.DEMO, services.DEMO, traces.DEMO),
        *(shortened(quorum.DEMO, 14.0), shortened(transactions.DEMO, 10.0)),
    )
}
LEFT_OUT = r"two-and-one-.*|all-in-eu-[^l].*|n5-.*|n3-r1-w2|n3-r2-w1|.*-participant|.*-partition"
"""The names of parts that the claims do not need."""
PARTS: dict[str, Sequence[Part]] = {
    name: [part for part in demo.parts if not re.fullmatch(LEFT_OUT, part.name)]
    for name, demo in DEMOS.items()
}


class Recorded(NamedTuple):
    name: str
    place: Path
    rows: Rows

    @property
    def shown(self) -> Shown:
        return DEMOS[self.name].shown(Conditions(SEED), self.rows)

    def run_dir(self, part: str) -> RunDir:
        (path,) = self.place.glob(f"runs/demo-*/{part}/*")
        return RunDir(path)


def run_of(
    history: list[Op],
    checkers: Iterable[Checker] = (),
    requested: Sequence[RequestedFault] = (),
    **settings: Any,
) -> RunSummary:
    """A judged run with this history. `settings`: of its plan."""
    plan = Plan(**{"seed": SEED, **settings})
    return RunSummary(plan, history, check_all(checkers, history), ledger(history, requested), "", Path())
