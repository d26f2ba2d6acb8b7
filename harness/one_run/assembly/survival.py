"""Which faults a system promises to survive, according to the attribute `survives` of its description."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from stormcellar.harness.core.interfaces.fault import FaultSpec, OwnFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import HOLDS, MAY_END_NODE
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.one_run.assembly.catalog import BUILT_IN_FAULTS, WORKLOADS, displaced

ONLY_IF_PROMISED: Final = ("files",)
"""A node cannot repair damaged files by itself, and many systems do not let the others help."""
CHANGES: Final = ("replace", "upgrade:forward", "wipe", "upgrade:back")
"""The faults in a node's life, which a search also only chooses if they are promised."""
INCLUDES: Final = {
    "power": ("kill",),
    "power-stall": ("power", "kill"),
    "power-stall:isolate": ("power", "kill", "partition"),
    "power-step": ("power", "kill"),
    **{f"power-step:{hold}": ("pause",) for hold in HOLDS},
    "restart": ("kill",),
    "step": ("kill", "partition"),
    "step:crash-before": ("kill",),
    "step:crash-after": ("kill",),
    "step:stop": ("kill", "restart", "restart:graceful"),
    "step:io-error": ("kill", "disk"),
    "step:no-descriptors": ("kill", "disk"),
    "step:no-space": ("kill", "disk", "disk:full"),
    "step:short-write": ("kill", "disk", "disk:full"),
    **{f"step:{hold}": ("pause",) for hold in HOLDS},
    "delay:long": ("pause",),
    "program:pause-children": ("pause",),
    "strobe": ("clock",),
    "drift": ("clock",),
    "files": ("kill",),
}
"""The faults whose harm another one does as well."""
MAY_NOT_BE_A_BUG: Final = "this may not be a bug"


def is_survived(system: object, fault: str, workload: str = "") -> bool:
    """`fault` is a name, or a name with a kind such as `disk:full`. The most specific entry decides. Without
    a `workload`, it is enough that the fault is promised for any."""
    promised, spec = _promises(system, workload), FaultSpec.parse(fault)
    name, form = spec.name, str(FaultSpec(spec.name, spec.kind))
    for key in (form, name):
        if key in promised:
            return promised[key]
    included = INCLUDES.get(form, INCLUDES.get(name, ()))
    if name not in ONLY_IF_PROMISED and all(promised.get(other, True) for other in included):
        return True
    return any(own.name == name for own in declared_faults(type(system)))  # then it is not the built-in one


def unpromised(system: object, plan: Plan) -> tuple[str, ...]:
    """Those of the plan's faults that the system does not promise to survive, each with its kind if it has
    kinds."""
    own, changes = {fault.name for fault in plan.own_faults}, {FaultSpec.parse(form).name for form in CHANGES}
    promised = promised_changes(system, plan.own_faults, plan.workload)

    def is_promised(form: str) -> bool:
        if FaultSpec.parse(form).name in changes - own:
            return form in promised
        return is_survived(system, form, plan.workload)

    forms = [
        form for spec in plan.fault_specs for form in ([spec.name] if spec.name in own else _forms(spec))
    ]
    return tuple([form for form in dict.fromkeys(forms) if not is_promised(form)])


def _forms(spec: FaultSpec) -> list[str]:
    """A fault without a kind stands for all its kinds, but `upgrade` only goes forward."""
    if spec == FaultSpec("upgrade"):
        return ["upgrade:forward"]
    known = BUILT_IN_FAULTS[spec.name].kinds if spec.name in BUILT_IN_FAULTS else ()
    if spec == FaultSpec("step"):
        return [f"step:{kind}" for kind in known if kind not in MAY_END_NODE]
    return [f"{spec.name}:{kind}" for kind in known if kind and spec.kind in (None, kind)] or [spec.name]


def caveat(plan: Plan, entries: Sequence[FaultEntry]) -> str:
    """What a finding has to add if a fault has struck that its system does not promise to survive."""
    struck = [entry for entry in entries if not entry.skipped]
    forms = [
        form for form in plan.unpromised if any(_is_of(entry, FaultSpec.parse(form)) for entry in struck)
    ]
    if not forms:
        return ""
    return f"{MAY_NOT_BE_A_BUG}, because the description does not promise to survive {' or '.join(forms)}"


def _is_of(entry: FaultEntry, spec: FaultSpec) -> bool:
    return entry.fault == spec.name and (
        not spec.kind or BUILT_IN_FAULTS[spec.name].kinds[spec.kind].f == entry.f
    )


def promised_changes(system: object, own: Sequence[OwnFault], workload: str = "") -> list[str]:
    """Those of `CHANGES` that the description promises to survive, unless an own fault has displaced them. As
    in `--faults`, `upgrade` without a kind only goes forward."""
    promised, taken = _promises(system, workload), displaced(own)
    promised = {"upgrade:forward": promised.get("upgrade", False), **promised}
    return [form for form in CHANGES if promised.get(form) and FaultSpec.parse(form).name not in taken]


def check_survives(system: object, own: Sequence[OwnFault]) -> None:
    """Raises `PlanError` for an entry that names no fault, and so would be ignored."""
    promised = getattr(system, "survives", {})
    if not isinstance(promised, Mapping):
        raise PlanError(
            f'--system: its survives is {promised!r}; allowed: a mapping, as in {{"power": False}}'
        )
    kinds = [f"{name}:{kind}" for name, fault in BUILT_IN_FAULTS.items() for kind in fault.kinds if kind]
    known = {*BUILT_IN_FAULTS, *kinds, *[fault.name for fault in own]}
    for key in promised:
        if key not in known:
            allowed = "a name from `harness list faults`, or a name with a kind, such as disk:full"
            raise PlanError(f"--system: its survives has {key!r}; allowed: {allowed}")
        for workload in promised[key] if isinstance(promised[key], Mapping) else ():
            if workload not in WORKLOADS:
                allowed = "a name from `harness list workloads`"
                raise PlanError(f"--system: its survives has {workload!r} for {key}; allowed: {allowed}")


def _promises(system: object, workload: str) -> Mapping[str, bool]:
    declared = getattr(system, "survives", {})
    return {
        fault: promise.get(workload, True) if isinstance(promise, Mapping) else promise
        for fault, promise in (declared.items() if isinstance(declared, Mapping) else ())
    }
