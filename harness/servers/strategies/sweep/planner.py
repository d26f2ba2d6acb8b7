"""Decides whether a node can be swept, and with which settings in each pass.

Most passes have large values, and some have hundreds of changes, so that files rotate. A node that is not
meant to run alone, because `search_nodes` lacks 1, is only swept with `--sweep only`. The sweep writes its
own data, so `--value-size` and `--preload-keys` leave it out.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import CRASH, ERRORS, STOP
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.large_values import LargeValues
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.assembly.survival import is_survived
from stormcellar.harness.search.fuzz.server_space import Changes, ServerSpace
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


FAILURES: Final = (CRASH, STOP, *ERRORS)
WORKLOADS: Final = ("set", "register", "kv", "counter", "list-append", "stream", "set-full", DUMPS)
"""Those that one client can play and read back. Sets come first, because no later change hides a loss."""
NAMESPACES: Final = 4


class SweepPass(NamedTuple):
    """The settings and the data with which each kind of state is checked once."""

    changed_settings: Changes
    extra_writes: int = 0
    """With large values, they fill the files of a server that has no setting for their size."""
    forces_large_values: bool = True
    sends_commands: bool = False
    """Whether the failpoints meet commands, although the client also has a modelled workload."""


ALL_PASSES: Final = (
    SweepPass("many"),
    SweepPass("few"),
    SweepPass("any", extra_writes=150),
    SweepPass("any", forces_large_values=False),
    SweepPass("any", extra_writes=600),
    SweepPass("any"),
    SweepPass("any", sends_commands=True),
)


def passes_of(space: ServerSpace) -> list[int]:
    """The numbers of the passes, in their order. That of the commands comes second, because no other pass
    fails their writes."""
    first, *others = [number for number, each in enumerate(ALL_PASSES) if not each.sends_commands]
    has_choice = "workload" not in space.given and not catalog.has_only_commands(space.usual.operations)
    if not (has_choice and DUMPS in space.usual.offers and space.given.get("namespaces", NAMESPACES)):
        return [first, *others]
    return [first, *[number for number, each in enumerate(ALL_PASSES) if each.sends_commands], *others]


def why_not(space: ServerSpace) -> str:
    usual = space.usual
    if sys.platform != "linux" or usual.cluster not in ("local", "netns") or usual.lab:
        return "it starts its own node on this machine, which needs Linux and --cluster local or netns"
    if not catalog.is_described_database(space.system) or space.definition.given:
        return "it needs a Database with its own client"
    if usual.value_size or usual.preload_keys:
        return "it writes its own data, so leave out --value-size and --preload-keys"
    if 1 not in space.node_counts and "nodes" in space.given:
        return "it has a single node, so leave out --nodes"
    if 1 not in space.node_counts and space.search_nodes:
        return "the description's search_nodes does not have 1"
    try:
        plan_of(space, 0)
    except PlanError as error:
        return str(error)
    return ""


def plan_of(space: ServerSpace, number: int, like: Sequence[str] | None = None) -> Plan:
    """The plan of a pass, whose faults are its failures and its tasks. Its settings are random, unless it is
    `like` a node that had these. Raises `PlanError`."""
    given, seed, settings = space.given, space.given["seed"] + number, ALL_PASSES[number]
    forms = [f"step:{failure}" for failure in asked_failures(space)]
    if not forms:
        raise PlanError("--faults does not have step")
    forms = list(filter(space.survives, [*forms, *tasks_of(space)]))
    cluster = space.of_cluster(
        space.nodes(1), forms, seed, is_long=False, like=like, changes=settings.changed_settings
    )
    options = {**given, **cluster.options, "seed": seed, "faults": (), "concurrency": 1}
    if settings.sends_commands:
        options["workload"] = DUMPS
    plan = replace(_with_workload(space, options), set=cluster.settings, min_operations=settings.extra_writes)
    system = space.definition.create_system(plan.system, plan.set)
    forms = [form for form in forms if is_survived(system, form, plan.workload)]
    if not (is_survived(system, "kill", plan.workload) and any(form.startswith("step:") for form in forms)):
        raise PlanError("the description does not promise to survive its faults (see its attribute survives)")
    if "behaviours" not in space.fixed and settings.forces_large_values:
        declared = behaviours_of(system).values()
        large = [
            each.name for each in declared if isinstance(each, LargeValues) and each.is_for(plan.workload)
        ]
        plan = replace(plan, behaviours=tuple(large))
    has_commands = DUMPS in plan.offers and given.get("workload", DUMPS) == DUMPS
    return replace(
        plan, faults=tuple(forms), namespaces=given.get("namespaces", NAMESPACES if has_commands else 0)
    )


def _with_workload(space: ServerSpace, options: dict[str, object]) -> Plan:
    problem = PlanError(f"it needs one of the workloads {', '.join(WORKLOADS)}")
    for workload in WORKLOADS:
        has_operations = any(
            set(way) <= set(space.usual.operations) for way in catalog.WORKLOADS[workload].ways
        )
        if options.get("workload", workload) == workload and (has_operations or not space.usual.operations):
            try:
                plan = complete({**options, "workload": workload}, (), space.definition)
                catalog.workload_of(plan)
            except PlanError as error:
                problem = error
            else:
                return plan
    raise problem


def is_left_open(space: ServerSpace) -> bool:
    """Whether the user's options allow a sweep."""
    return "step" in space.step_faults and ("nodes" not in space.given or 1 in space.node_counts)


def asked_failures(space: ServerSpace) -> list[str]:
    """As in a run, `step` without a kind returns no errors."""
    if (faults := space.given.get("faults")) is None:
        return list(FAILURES)
    return [
        each for each in FAILURES if f"step:{each}" in faults or ("step" in faults and each not in ERRORS)
    ]


def tasks_of(space: ServerSpace) -> list[str]:
    own = [fault for fault in space.usual.own_faults if not fault.needs_peers]
    return [fault.name for fault in own if fault.name in space.tasks and not (fault.undo or fault.at_rest)]
