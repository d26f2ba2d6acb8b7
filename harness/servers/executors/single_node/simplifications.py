"""The ways in which a case for a single node can become smaller.

Its failpoints stay, because they are a part of its finding's name.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from stormcellar.checkers.operations import counted, joined
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.model.crash_points import kind_of

Simplification = Callable[[ServerCase], ServerCase]


def simplifications(case: ServerCase) -> list[Simplification]:
    """Some of them may leave the case as it is."""
    plan = case.own_plan
    found: list[Simplification] = [_at_first_occurrence, partial(_with_settings, min_operations=0)]
    found += [partial(_without_task, name) for name in _tasks(plan)]
    found += [partial(_without_behaviour, name) for name in plan.behaviours]
    fewest = 1 if plan.workload == DUMPS else 0
    return found + [partial(_with_namespaces, most) for most in range(fewest, plan.namespaces)]


def simplified(case: ServerCase, chosen: Sequence[Simplification]) -> ServerCase:
    for simplify in chosen:
        case = simplify(case)
    return case


def size_in_words(case: ServerCase) -> str:
    plan = case.own_plan
    counts = {
        "failpoint": len(case.failpoints),
        "task": len(_tasks(plan)),
        "behaviour": len(plan.behaviours),
        "namespace": plan.namespaces,
    }
    return joined([counted(count, noun) for noun, count in counts.items() if count])


def _tasks(plan: Plan) -> list[str]:
    return [fault.name for fault in plan.own_faults if fault.name in plan.faults]


def _at_first_occurrence(case: ServerCase) -> ServerCase:
    return replace(case, strikes=kind_of(case.failpoints))


def _without_task(name: str, case: ServerCase) -> ServerCase:
    return _with_settings(case, faults=tuple([fault for fault in case.own_plan.faults if fault != name]))


def _without_behaviour(name: str, case: ServerCase) -> ServerCase:
    return _with_settings(case, behaviours=tuple([each for each in case.own_plan.behaviours if each != name]))


def _with_namespaces(most: int, case: ServerCase) -> ServerCase:
    return _with_settings(case, namespaces=min(most, case.own_plan.namespaces))


def _with_settings(case: ServerCase, **settings: object) -> ServerCase:
    return replace(case, plans=(replace(case.own_plan, **settings),))
