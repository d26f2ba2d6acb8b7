"""Checks the settings of a run that has commands and dumps."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import msgspec

from stormcellar.checkers.dumps.records import Scripts
from stormcellar.checkers.formats.source import opened
from stormcellar.checkers.history import HistoryError
from stormcellar.harness.core.interfaces.commands import DUMPS, NAMESPACES_MAX
from stormcellar.harness.core.plan.plan import SEARCHED, Plan, PlanError
from stormcellar.harness.definitions.database.commands import why_no_commands
from stormcellar.harness.definitions.database.own_faults import declared_faults


def why_not_here(plan: Plan, shares_data: bool = False) -> str:
    """The reason why commands cannot run with this plan, with the remedy. It is empty if they can.
    `shares_data` is the cluster's answer."""
    if plan.cluster in SEARCHED:
        return "commands need real nodes; use --cluster local"
    if shares_data or plan.project == "running" or plan.share:
        return f"commands drop and overwrite data, so they must not reach your own; {_remedy(plan)}"
    if plan.value_size and not plan.preload_keys:
        return "the values in commands cannot be padded; leave out --value-size, or add --preload-keys"
    return ""


def _remedy(plan: Plan) -> str:
    if plan.project == "running":
        return "use --project private"
    return "leave out --share" if plan.share else "use a cluster that starts nodes of its own, such as local"


def check_plan(plan: Plan, system: object, faults: Collection[str], shares_data: bool = False) -> None:
    """`faults` are the names of all that the system has. Raises `PlanError`."""
    for own in plan.own_faults:
        is_asked = any(spec.name == own.name for spec in plan.fault_specs)
        if own.at_rest and is_asked and (plan.workload != DUMPS or plan.writers):
            raise PlanError(
                f"{plan.faults_option}: {own.name} needs resting data; use --workload dumps --writers 0"
            )
    if plan.workload != DUMPS and not plan.namespaces:
        if plan.writers != Plan().writers:
            raise PlanError("--writers is for commands; use it with --workload dumps or with --namespaces")
        return
    option = "--workload dumps" if plan.workload == DUMPS else "--namespaces"
    if why := why_no_commands(getattr(system, "client", type(system))) or why_not_here(plan, shares_data):
        raise PlanError(f"{option}: {why}")
    if not plan.namespaces:
        raise PlanError("--namespaces is 0, so the workload dumps would check nothing; allowed: 1 to 500")
    if 2 * plan.namespaces * (plan.round + 1) > NAMESPACES_MAX:
        raise PlanError(f"--round {plan.round} would need more than {NAMESPACES_MAX} namespaces; lower it")
    of_bases = [own.name for base in type(system).__mro__ for own in declared_faults(base)]
    for pattern, rule in plan.may_differ.items():
        if unknown := set(rule.after).difference(faults, of_bases):  # a subclass may have removed a fault
            raise PlanError(
                f"--system: its may_differ has the fault {min(unknown)!r} for {pattern!r}; "
                f"allowed: {', '.join(faults)}"
            )


def read_scripts(plan: Plan) -> Scripts:
    """Raises `PlanError`."""
    example = 'the workload dumps takes JSON such as {"scripts": [{"before": ["COMMAND", "COMMAND"]}]}'
    try:
        with opened(Path(plan.schedule)) as source:
            given = msgspec.json.decode(source.file.read(), type=Scripts)
    except (HistoryError, ValueError) as error:
        raise PlanError(f"--schedule: {plan.schedule} cannot be read: {error}; {example}") from None
    if not any(script.commands for script in given.scripts):
        raise PlanError(f"--schedule: {plan.schedule} has no commands; {example}")
    if len(given.scripts) > plan.namespaces:
        raise PlanError(f"--schedule: {plan.schedule} has {len(given.scripts)} scripts; raise --namespaces")
    if not plan.faults and any(script.during for script in given.scripts):
        raise PlanError(
            f"--schedule: {plan.schedule} has commands for the time of a fault; name one in --faults"
        )
    return given
