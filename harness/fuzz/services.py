"""The faults and the length of each run in a search of a user's programs.

A run of real programs costs far more than one of the bundled store, and a test has time for only a few dozen.
So the first runs are not left to chance: they are short, and go through all faults that apply, beginning with
those that break services most often. Later runs grow, and every second one has a random mix of faults.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.harness.analysis.promises import is_linearizable
from stormcellar.harness.assembly.catalog import FAULTS
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.fuzz.space import Space, some_faults
from stormcellar.harness.generators.seeded import choice, fork
from stormcellar.harness.interfaces.fault import FaultSpec
from stormcellar.harness.interfaces.workload import Workload
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.scenario.declarations import class_of, is_scenario
from stormcellar.harness.service.description import Service


class Stage(NamedTuple):
    """The faults of a run, and the operations per second. Faults that must outlast a timeout come with a low
    rate, because waiting costs nothing in the simulator, and operations do. `world` has the conditions that
    the run needs. `size` multiplies the number of operations, for faults that seldom strike where it matters.
    """

    faults: tuple[str, ...]
    rate: float
    world: tuple[str, ...] = ()
    size: int = 1


EACH_DATABASE: Final = Stage(("kill",), 20, size=2)
"""Stands for one stage for each `Postgres` or `Redis`, which crashes while the other nodes keep running. A
random target seldom does that in a short run, but it is what tests a service's reconnections."""
STAGES: Final = (
    Stage((), 2000),
    Stage(("power",), 30),
    Stage(("reset:response=0.5",), 30),
    Stage(("kill",), 30),
    EACH_DATABASE,
    Stage(("worker",), 100),
    Stage(("cancel:all=0.5", "disconnect:all=0.2"), 1000, size=9),
    Stage(("cancel:all=0.5",), 200, ("lag=10", "latency=3"), size=6),
    Stage(("slow:response",), 10),
    Stage(("partition",), 8),
    Stage(("pause",), 8),
    Stage((), 100, ("lag=20",), size=3),
    Stage(("disk:full",), 30),
    Stage(("slow:request", "reset:request=0.5"), 10),
    Stage(("clock", "restart"), 15),
    Stage(("clients", "packets", "disk:slow"), 15),
    Stage(("strobe", "drift"), 15),
)
FIRST_OPERATIONS: Final = 30
MORE_OPERATIONS: Final = 5
"""Each run has this many more than the one before it, up to `OPERATIONS_MAX`."""
OPERATIONS_MAX: Final = 500
TIME_LIMIT_MAX_S: Final = 30.0
RATES: Final = (10, 30, 100)
CONCURRENCIES: Final = (3, 5, 10)
LAGS: Final = ((), ("lag=5",), ("lag=50",))
MIXED_MAX: Final = 4
"""The most faults in a random mix."""


class ProgramSpace(Space):
    """What a search tries on a system whose nodes are programs."""

    first_runs = len(STAGES)

    @property
    def owed_faults(self) -> Sequence[str]:
        is_open = "faults" not in self.given and "nodes" in self.fixed
        return applicable(self.supported, self.usual, self.definition) if is_open else ()

    def proposal(self, number: int, seed: int) -> dict[str, Any]:
        options = super().proposal(number, seed)
        own = {name: getattr(self.usual, name) for name in (self.fixed - {"faults"}) | self.given.keys()}
        names = applicable(self.supported, replace(self.usual, **{**options, **self.given}), self.definition)
        mix = partial(some_faults, names, fork(seed, "faults"))
        growing = settings_of_run(number, seed, stages_for(names, self.definition), mix, own)
        world = {text.partition("=")[0]: text for text in (*options.get("world", ()), *growing["world"])}
        growing["world"] = tuple(world.values())
        return options | {name: value for name, value in growing.items() if name not in own}

    def fitting(self, plan: Plan) -> dict[str, Any]:
        """The other settings already fit the length of the run."""
        return {"rate": super().fitting(plan)["rate"]}

    def finished(self, plan: Plan, workload: Workload) -> Plan:
        if "stop_on_violation" in self.given or not is_linearizable(plan):
            return plan
        return replace(plan, stop_on_violation=workload.stream() is not None)


def applicable(supported: Collection[str], plan: Plan, definition: Definition) -> list[str]:
    """Leaves out the faults that could have no effect, and so would only make runs vacuous."""
    system = definition.system
    node_class = system.client_class if isinstance(system, Service) else None
    useless = {"partition", "packets"} if len(plan.nodes) == 1 else set()
    useless |= {"disconnect"} if node_class else set()
    useless |= set() if _has_async_operations(node_class, definition) else {"cancel"}
    return [name for name in supported if name not in useless]


def stages_for(faults: Collection[str], definition: Definition) -> list[Stage]:
    """The first runs of a search. `faults` are the names of those that apply."""
    databases = definition.system.servers if isinstance(definition.system, Service) else ()
    stages = []
    for stage in STAGES:
        kept = tuple([fault for fault in stage.faults if FaultSpec.parse(fault).name in faults])
        if stage is EACH_DATABASE:
            stages += [stage._replace(faults=(f"{fault}:{name}",)) for name in databases for fault in kept]
        elif kept or not stage.faults:
            stages.append(stage._replace(faults=kept))
    return stages


def _has_async_operations(node_class: type | None, definition: Definition) -> bool:
    kind = class_of(definition.workload) if is_scenario(definition.workload) else node_class
    methods = [member for name, member in inspect.getmembers(kind) if not name.startswith("_")]
    return any(map(inspect.iscoroutinefunction, [*methods, *(definition.operations or {}).values()]))


def settings_of_run(
    number: int, seed: int, stages: Sequence[Stage], mix: Callable[[], Sequence[str]], fixed: dict[str, Any]
) -> dict[str, Any]:
    """The settings of a search's run, counted from 0. `stages` are its first runs, `mix` chooses some of the
    faults that apply, and `fixed` has the settings that the user has chosen."""
    stage = _stage(number, seed, stages, mix, fixed.get("faults"))
    operations = min(stage.size * (FIRST_OPERATIONS + MORE_OPERATIONS * number), OPERATIONS_MAX)
    time_limit_s = fixed.get("time_limit_s") or min(
        max(0.01, round(operations / fixed.get("rate", stage.rate), 2)), TIME_LIMIT_MAX_S
    )
    is_early = number < len(STAGES)
    return {
        "faults": tuple(sorted(stage.faults)),
        "time_limit_s": time_limit_s,
        "rate": float(stage.rate),
        "world": stage.world,
        "fault_interval_s": max(0.01, round(time_limit_s / (2 if is_early else choice(seed, (2, 4, 8))), 2)),
        "concurrency": choice(fork(seed, "clients"), CONCURRENCIES[1:] if is_early else CONCURRENCIES),
    }


def _stage(
    number: int,
    seed: int,
    stages: Sequence[Stage],
    mix: Callable[[], Sequence[str]],
    fixed: tuple[str, ...] | None,
) -> Stage:
    if fixed is not None:
        rates = (100, 10, 300, 30) if fixed else (2000, 300, 30)
        return Stage(fixed, rates[number % len(rates)], LAGS[number // len(rates) % len(LAGS)])
    if number < len(stages):
        return stages[number]
    turn, is_mixed = divmod(number - len(stages), 2)
    if is_mixed:
        faults = tuple(map(_within_max_skew, mix()[:MIXED_MAX]))
        return Stage(faults, choice(fork(seed, "rate"), RATES), choice(fork(seed, "lag"), LAGS))
    return stages[turn % len(stages)]


def _within_max_skew(fault: str) -> str:
    """Drops the amount of a clock fault, which may be a year, so that the plan's `max_skew_s` applies."""
    return fault.partition("=")[0] if FAULTS[FaultSpec.parse(fault).name].skews_clocks else fault
