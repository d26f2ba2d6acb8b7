"""Decides whether `--value-size` and `--preload-keys` can work with a system and a workload."""

from __future__ import annotations

from typing import Final

from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.store_rules import ValueLimits, store_rules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import SIMULATED, VALUE_SIZE_MAX, Plan, PlanError
from stormcellar.harness.core.plan.sizes import GIB, KIB, size_text
from stormcellar.harness.definitions.database.large_values import large_values_of

WITHOUT_VALUES: Final = ("counter", "monotonic", "unique-ids", "lock", DUMPS)
"""The workloads that give a `Client` no values to store."""
SIMULATED_BYTES_MAX: Final = 2 * GIB


def apply_data_options(plan: Plan, system: object, workload: Workload) -> None:
    """Gives the workload the sizes of its values. Raises `PlanError` for an option that cannot work."""
    if not (plan.value_size or plan.preload_keys):
        return
    if workload.functions is not None or "program" in plan.offers:
        option = "--value-size" if plan.value_size else "--preload-keys"
        raise PlanError(
            f"{option} needs the Client of a Database, which this test does not use; leave it out, and let "
            "your own operations write the data"
        )
    if plan.preload_keys:
        _check_preload(plan)
    if not plan.value_size:
        return
    limits = value_limits(plan, system)
    if limits is None:
        raise PlanError(
            f"--value-size: the client of {plan.system} does not pad its values; declare LargeValues in it, "
            "as docs/how-to/large-data.md shows"
        )
    if plan.value_size > limits.size_max:
        raise PlanError(
            f"--value-size is {size_text(plan.value_size)}; allowed: up to {size_text(limits.size_max)}, "
            f"the limit of {plan.system} with the workload {plan.workload}"
        )
    if not (limits.pads_workload or plan.preload_keys):
        raise PlanError(
            f"--value-size: the workload {plan.workload} has no values that can be padded at the level "
            f"{plan.level}; choose another one, such as register, or add large values with --preload-keys"
        )
    workload.preloaded_size = plan.value_size
    if limits.pads_workload:
        workload.value_size = plan.value_size


def value_limits(plan: Plan, system: object) -> ValueLimits | None:
    """None if the system's client does not pad its values."""
    if "quorums" in plan.offers:
        return store_rules().value_limits(plan)
    if (declared := large_values_of(system)) is None:
        return None
    size_max = VALUE_SIZE_MAX if declared.limit_kib is None else declared.limit_kib * KIB
    return ValueLimits(size_max, declared.is_for(plan.workload) and plan.workload not in WITHOUT_VALUES)


def can_preload(plan: Plan) -> bool:
    return "quorums" in plan.offers or {"read", "write"} <= set(plan.operations)


def _check_preload(plan: Plan) -> None:
    if not can_preload(plan):
        raise PlanError(
            f"--preload-keys needs a client with the methods read and write, and that of {plan.system} has "
            f"{', '.join(plan.operations) or 'none'}; add them, or leave the option out"
        )
    if plan.cluster in SIMULATED and plan.preload_keys * plan.value_size > SIMULATED_BYTES_MAX:
        raise PlanError(
            f"--preload-keys: {plan.preload_keys:,} values of {size_text(plan.value_size)} exceed the "
            f"{size_text(SIMULATED_BYTES_MAX)} that a simulation keeps in memory; use --cluster local"
        )
