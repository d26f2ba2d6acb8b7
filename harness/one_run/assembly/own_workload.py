"""Workloads of users: `--workload MODULE:CLASS`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.user_class import user_class
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.definitions.scenario.declarations import Scenario
from stormcellar.harness.definitions.scenario.workload import ScenarioWorkload

OPERATIONS_TRIED: Final = 200


def workload_class(name: str) -> object:
    """The class that MODULE:CLASS names. None if there is none, which `own_workload` reports."""
    try:
        return user_class(name)
    except (Exception, SystemExit):
        return None


def own_workload(plan: Plan) -> Workload:
    """Raises `PlanError`."""
    try:
        kind = user_class(plan.workload)
        is_scenario = isinstance(kind, type) and issubclass(kind, Scenario)
        made = ScenarioWorkload(kind, plan.concurrency, plan.nodes) if is_scenario else kind()
    except (Exception, SystemExit) as error:
        raise PlanError(f"--workload: {plan.workload} cannot be created: {recorded(error)}") from None
    if not isinstance(made, Workload):
        raise PlanError(
            f"--workload: {plan.workload} is not a `Scenario` or a `Workload` (docs/reference/workloads.md)"
        )
    made.level = plan.levels[0]
    return made


def check_operations(workload: Workload, plan: Plan, rules: StoreRules | None = None) -> None:
    """Raises `PlanError` if the system does not have one of the workload's first operations."""
    if isinstance(workload, ScenarioWorkload):
        return
    try:
        for call in _first_calls(workload, plan):
            if reason := _refusal(call, plan, rules):
                raise PlanError(f"--workload {plan.workload} needs {call.method}: {reason}")
    except PlanError:
        raise
    except (Exception, SystemExit) as error:
        raise PlanError(f"--workload: {plan.workload} has no operations: {recorded(error)}") from None


def _first_calls(workload: Workload, plan: Plan) -> Iterator[Call]:
    """The first call of each kind of operation, as if all operations took no time."""
    threads = tuple(range(plan.concurrency))
    context = Context(0, threads, threads, {thread: thread for thread in threads}, plan.nodes)
    generator, seen = workload.generator(plan.seed), set[str]()
    for _ in range(OPERATIONS_TRIED):
        answer = generator.op(context)
        if not isinstance(answer, tuple):  # it waits for results, or for its time
            return
        op, following = answer
        if op.f not in seen:
            seen.add(op.f)
            yield next(workload.steps(op))
        if following is None:
            return
        generator = following


def _refusal(call: Call, plan: Plan, rules: StoreRules | None) -> str:
    """The reason why the system refuses the call; empty if it does not, or that is unknown."""
    if rules is None:
        lacks = plan.operations and call.method not in (*plan.operations, "copies")
        return f"the client of {plan.system} has only {', '.join(plan.operations)}" if lacks else ""
    return rules.refusal(call, plan)
