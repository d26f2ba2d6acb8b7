"""The demos by name, and the objects for the plan of a demo's part."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stormcellar.harness.commands.demos import (
    cap,
    events,
    metrics,
    pacelc,
    quorum,
    services,
    sharding,
    traces,
    transactions,
)
from stormcellar.harness.commands.demos.base import Demo, DemoError
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.assembly.catalog import Pieces

DEMOS: Final[Mapping[str, Demo]] = {
    demo.name: demo
    for demo in (
        cap.DEMO.demo,
        pacelc.DEMO.demo,
        quorum.DEMO.demo,
        sharding.DEMO,
        transactions.DEMO.demo,
        events.DEMO,
        services.DEMO.demo,
        metrics.DEMO,
        traces.DEMO.demo,
    )
}


def asked_for(plan: Plan) -> tuple[Workload, tuple[RequestedFault, ...]]:
    """As `assemble`, of which it is a part."""
    pieces = assemble(plan)
    return pieces.workload, pieces.requested


def assemble(plan: Plan) -> Pieces:
    """As `assemble` in `harness/one_run/assembly/catalog.py`,
    but for other plans. Raises `PlanError` if there is no such part."""
    plan.validate()
    name, _, part = plan.demo.partition("/")
    demo = DEMOS.get(name)
    try:
        if demo is not None and demo.assemble is not None and plan.cluster in demo.clusters:
            return demo.assemble(plan, part)
    except DemoError as error:
        raise PlanError(str(error)) from None
    except (KeyError, ValueError):
        pass
    raise PlanError(f"the plan is of {plan.demo!r} on {plan.cluster}, and no demo has such a part")
