"""The generator of a whole run: clients and faults side by side, then the undoing of all faults, then the
final operations of the clients. `harness/majority.py` describes a run that ends with a majority."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, Protocol, runtime_checkable

from stormcellar.checkers.history import Op
from stormcellar.harness.cluster.base import Cluster
from stormcellar.harness.fault import RequestedFault
from stormcellar.harness.generators import (
    clients,
    clients_of,
    continued,
    nemesis,
    phases,
    rush,
    sequence,
    sleep,
    stagger,
    time_limit,
)
from stormcellar.harness.generators.final import Later
from stormcellar.harness.generators.generator import Generator
from stormcellar.harness.generators.recorded import Recorded
from stormcellar.harness.generators.seeded import fork
from stormcellar.harness.generators.transform import AtLevels
from stormcellar.harness.majority import ANSWER_S, SERVE_S, nodes_away, owed_without
from stormcellar.harness.plan import Plan
from stormcellar.harness.workload import Workload

RUSH_S: Final = 0.02
"""The time before each fault in which clients send as fast as they can (`harness/generators/rush.py`)."""

FINAL_S: Final = 5
"""The time limit of the final operations after an interrupted run."""


class Faults(Protocol):
    """All faults of a run together: their schedule, their undoing, and how each operation is carried out."""

    @property
    def requested(self) -> tuple[RequestedFault, ...]: ...

    def generator(self, interval_s: float, seed: int) -> Generator: ...

    def healing(self) -> Generator: ...

    async def invoke(self, op: Op, cluster: Cluster) -> Op: ...


@runtime_checkable
class Retrying(Protocol):
    """Faults without an end, which are injected again if they had no effect within the time limit."""

    def repair_others(self, away: Sequence[str], seed: int) -> Generator:
        """Undoes all faults, but on the nodes that are `away`."""
        ...

    def again(self, seed: int, tries: int, events: Sequence[Op]) -> Generator | None:
        """The faults to follow when the time limit is reached (`tries` is 0), when those are completed (1),
        and so on, given all nemesis operations until then; None when no more are needed."""
        ...


def schedule(plan: Plan, workload: Workload, faults: Faults, history: Sequence[Op]) -> Generator:
    """`history` is the list to which the run's events are added."""
    rate_seed, workload_seed, fault_seed = (fork(plan.seed, name) for name in ("rate", "workload", "nemesis"))
    operations = workload.generator(workload_seed)
    if len(levels := plan.level.split(",")) > 1 and plan.promises:
        operations = AtLevels(operations, tuple(levels), fork(plan.seed, "level"))
    requests = clients(stagger(1 / plan.rate, operations, rate_seed))
    storm = _storm(plan, requests, faults, fault_seed)
    end = nemesis(faults.healing()), clients(Later(lambda: workload.final_generator(history)))
    if not (away := nodes_away(plan)):
        return phases(storm, *end)
    is_owed = owed_without(away, plan, workload, faults.requested, copies=True)
    questions = Later(
        lambda: workload.final_generator([op for op in history if op.type == "invoke" and is_owed(op)])
    )
    others = set(plan.nodes).difference(away)
    return phases(storm, clients_of(others, time_limit(ANSWER_S, questions)), *end)


def replayed(
    operations: Sequence[Op], workload: Workload, faults: Faults, history: Sequence[Op]
) -> Generator:
    """A run that plays recorded operations and faults, and then undoes the faults."""
    if workload.repeats_final:
        return phases(Recorded(operations), nemesis(faults.healing()))
    played = Recorded([op for op in operations if not op.final])
    return phases(
        played, nemesis(faults.healing()), clients(Later(lambda: workload.final_generator(history)))
    )


def early_end(workload: Workload, faults: Faults, history: Sequence[Op], final: bool) -> Generator:
    """The rest of a run that is stopped: all faults are undone, then come a few `final` operations."""
    healing = nemesis(faults.healing())
    if not final:
        return healing
    operations = Later(lambda: workload.final_generator(history))
    return phases(healing, clients(time_limit(FINAL_S, operations)))


def _storm(plan: Plan, requests: Generator, faults: Faults, seed: int) -> Generator:
    """Clients and faults until the time limit, and until each fault had its chance. An interval longer than
    half the time limit is shortened to that, as otherwise a fault might not occur at all."""
    injections = faults.generator(min(plan.fault_interval_s, plan.time_limit_s / 2), seed)
    if not (plan.faults and isinstance(faults, Retrying)):
        return time_limit(plan.time_limit_s, rush(RUSH_S, requests, nemesis(injections)))
    planned = continued(time_limit(plan.time_limit_s, injections), partial(faults.again, seed))
    if away := nodes_away(plan):
        planned = sequence(planned, faults.repair_others(away, seed), sleep(SERVE_S))
    return rush(RUSH_S, requests, nemesis(planned), until_over=True)
