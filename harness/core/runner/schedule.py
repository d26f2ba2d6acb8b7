"""The generator of a whole run: clients and faults side by side, then the undoing of all faults, then the
final operations (`final_phase.py`), and last the quiet phase (`quiet_phase.py`). Before each of the last two,
a slow service may work off its backlog (`backlog.py`). `harness/core/runner/majority.py` describes a run that
ends with a majority."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from stormcellar.checkers.history import INTERIM, Op
from stormcellar.harness.core.generators import (
    any_of,
    clients,
    clients_of,
    continued,
    nemesis,
    once,
    phases,
    rush,
    sequence,
    sleep,
    stagger,
    time_limit,
)
from stormcellar.harness.core.generators.burst import burst
from stormcellar.harness.core.generators.final import Later
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.readers import with_readers
from stormcellar.harness.core.generators.recorded import Recorded
from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.generators.timing import at_least
from stormcellar.harness.core.generators.transform import AtLevels
from stormcellar.harness.core.generators.warm_up import WarmUp
from stormcellar.harness.core.interfaces.cluster import Cluster, StruckStep
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.readers import DIRECT
from stormcellar.harness.core.interfaces.store_rules import Replicas
from stormcellar.harness.core.interfaces.stored_data import ReplicaCheck
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.cued import Cued
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.plan.plan import SIMULATED, Plan
from stormcellar.harness.core.runner.backlog import DRAIN_MAX_NS, largest_backlog, timed, usual_latencies
from stormcellar.harness.core.runner.final_phase import FinalPhase, has_readers
from stormcellar.harness.core.runner.followers import is_for_cluster
from stormcellar.harness.core.runner.interim_reads import with_interim_reads
from stormcellar.harness.core.runner.majority import ANSWER_S, SERVE_S, nodes_away, owed_without
from stormcellar.harness.core.runner.pacing import Pace
from stormcellar.harness.core.runner.quiet_phase import (
    Bookmark,
    Owed,
    UntilServed,
    has_own_clients,
    owed_after,
    served_by,
)
from stormcellar.harness.core.runner.random_faults import (
    AimsAtLeaders,
    Attentive,
    interval_of,
    late_faults_held,
    paced_faults,
)
from stormcellar.harness.core.runner.scheduler import UNRECORDED
from stormcellar.harness.core.runner.staging import (
    BETWEEN,
    AfterInjection,
    Setting,
    StagesFaults,
    is_calm,
    staged,
)
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

RUSH_S: Final = 0.02
"""The time before each fault in which clients send as fast as they can
(`harness/core/generators/rush.py`)."""

BURST_PER_CLIENT: Final = 2
"""Simulated programs get this many operations of each client instead (`harness/core/generators/burst.py`)."""

WARM_UP_NS: Final = 3_000_000_000
"""The longest that faults wait for the first success of a test's real service."""

AFTER_FAULTS_S: Final = 1.0

QUIET_GRACE_S: Final = 10
"""Ends a quiet phase whose generator waits for something that never comes."""

LOOK_AT_REPLICAS: Final = Op(f="look at the replicas", final=UNRECORDED)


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

    def again(self, seed: int, tries: int, events: Sequence[Op], first_s: float = ...) -> Generator | None:
        """The faults to follow when the time limit is reached (`tries` is 0), when those are completed (1),
        and so on, given all nemesis operations until then; None when no more are needed. `first_s` is the
        longest interval for the first of them."""
        ...


def schedule(
    plan: Plan,
    workload: Workload,
    faults: Faults,
    history: Sequence[Op],
    in_bursts: bool = False,
    placement: Replicas | None = None,
    fault_schedule: Sequence[Op] = (),
    pace: Pace | None = None,
    struck_step: Callable[[], StruckStep | None] = lambda: None,
    served_before: Collection[Owed] = (),
    mark_moves: Callable[[bool, int], None] = lambda are_over, position: None,
    replicas: ReplicaCheck | None = None,
    final_phase: FinalPhase | None = None,
) -> Generator:
    """`history` is the list to which the run's events are added. `in_bursts` limits the rush before each
    fault to a few operations. `fault_schedule` replaces the random faults. The caller passes the run's
    events to the `pace` and the `final_phase`."""
    pace = pace or Pace(plan, faults.requested, workload)
    final_phase = final_phase or FinalPhase(plan, workload, history, pace)
    rate_seed, workload_seed, fault_seed = (fork(plan.seed, name) for name in ("rate", "workload", "nemesis"))
    bookmark = Bookmark(_operations(plan, workload, workload_seed))
    operations = bookmark.follow()
    may_hang = plan.faults and (plan.situation or plan.cluster not in (*SIMULATED, "maelstrom"))
    if may_hang and workload.renews_keys and workload.name != DUMPS:
        operations = with_readers(operations, workload.is_read_only)
    requests = clients(stagger(1 / plan.rate, operations, rate_seed))
    if changes := workload.during_fault():
        requests = any_of(AfterInjection(clients(sequence(*changes))), requests)
    begin_storm = partial(
        _storm,
        plan,
        faults=faults,
        seed=fault_seed,
        in_bursts=in_bursts,
        pace=pace,
        history=history,
        reads_between=workload.reads_between_faults,
    )
    if fault_schedule:
        begin_storm = partial(_beside, plan, fault_schedule)
    elif plan.situation and plan.faults:
        begin_storm = partial(
            _staged, plan, workload, faults, pace, struck_step, mark_moves, fault_seed, history
        )
    is_random = not (fault_schedule or plan.situation)
    warms_up = plan.objects and plan.faults and plan.cluster not in SIMULATED and is_random
    storm = WarmUp(requests, begin_storm, WARM_UP_NS) if warms_up else begin_storm(requests)
    if (opening := workload.opening_generator(history)) is not None:
        storm = phases(clients(opening), Later(lambda: begin_storm(requests)))
    if plan.situation or plan.awaits_failovers:
        storm = with_interim_reads(storm, plan, workload, history)
    further = partial(_further_operations, plan, bookmark, history)
    final = final_phase.generator(None if workload.rests else further)
    end = _healing(faults, replicas), _drained(plan, workload, history, final)
    quiet = _quiet(plan, workload, faults, history, bookmark, served_before)
    if not (away := nodes_away(plan)):
        return phases(storm, *end, quiet)
    is_owed = owed_without(away, plan, workload, faults.requested, placement, copies=True)
    questions = Later(
        lambda: workload.majority_generator([op for op in history if op.type == "invoke" and is_owed(op)])
    )
    others = set(plan.nodes).difference(away)
    return phases(storm, clients_of(others, time_limit(ANSWER_S, questions)), *end, quiet)


def played_again(plan: Plan, operations: Sequence[Op], workload: Workload) -> Sequence[Op]:
    """The recorded operations that a replay sends as they are. Those of readers are generated again, because
    they depend on who leads in the end."""
    if not workload.repeats_final:
        return [op for op in operations if not op.final]
    if has_readers(plan, workload):
        return [op for op in operations if op.final in (False, INTERIM)]
    return operations


def replayed(
    plan: Plan,
    operations: Sequence[Op],
    workload: Workload,
    faults: Faults,
    history: Sequence[Op],
    gate: Gate | None = None,
    replicas: ReplicaCheck | None = None,
    final_phase: FinalPhase | None = None,
) -> Generator:
    """A run that plays recorded operations and faults, and then undoes the faults. `gate` has its script."""
    played, final = played_again(plan, operations, workload), sequence()
    if len(played) < len(operations) or not workload.repeats_final:
        pace = Pace(plan, faults.requested, workload)
        final_phase = final_phase or FinalPhase(plan, workload, history, pace)
        at_rivals = [op for op in operations if op.final == DIRECT and not workload.is_read_only(op)]
        changes = [replace(op, time=-1, process=-1, node=None, final=False) for op in at_rivals]
        final = final_phase.generator(partial(sequence, *changes) if changes else None)
    bookmark = Bookmark(_operations(plan, workload, fork(plan.seed, "quiet")))
    quiet = _quiet(plan, workload, faults, history, bookmark)
    return phases(
        Recorded(played) if gate is None else Cued(played, gate),
        _healing(faults, replicas),
        _drained(plan, workload, history, final),
        quiet,
    )


def _healing(faults: Faults, replicas: ReplicaCheck | None) -> Generator:
    """Undoes all faults. The replicas are checked next, because the final reads would repair them."""
    if replicas is None:
        return nemesis(faults.healing())

    def look_again(looks: int, events: Sequence[Op]) -> Generator | None:
        return None if replicas.is_over else once(LOOK_AT_REPLICAS)

    return nemesis(continued(faults.healing(), look_again))


def _operations(plan: Plan, workload: Workload, seed: int) -> Generator:
    operations = workload.generator(seed)
    if len(levels := plan.level.split(",")) > 1 and plan.promises:
        return AtLevels(operations, tuple(levels), fork(plan.seed, "level"))
    return operations


def _further_operations(plan: Plan, bookmark: Bookmark, history: Sequence[Op]) -> Generator:
    return stagger(1 / plan.rate, bookmark.follow(history), fork(plan.seed, "further rate"))


def _quiet(
    plan: Plan,
    workload: Workload,
    faults: Faults,
    history: Sequence[Op],
    bookmark: Bookmark,
    served_before: Collection[Owed] = (),
) -> Generator:
    """A demo has none, because it only measures what its own schedule asks for."""

    def begin() -> Generator:
        is_served = served_by(plan, workload)
        operations = stagger(1 / plan.rate, bookmark.resume(history), fork(plan.seed, "quiet rate"))
        of_cluster = is_for_cluster(plan)
        owed = owed_after(history, is_served, faults.requested, of_cluster, served_before)
        if workload.rests:
            owed = frozenset([(f, node) for f, node in owed if workload.is_read_only(Op(f=f))])
        usual_ns = dict(usual_latencies(timed(history))) if has_own_clients(plan) else {}
        limit_ns, timeout_ns = round(plan.recovery_limit_s * 1e9), round(plan.op_timeout_s * 1e9)
        may_skip = bool(plan.situation or of_cluster) and workload.renews_keys and not plan.namespaces
        waiting = UntilServed(
            operations,
            owed,
            is_served,
            limit_ns,
            timeout_ns,
            usual_ns,
            of_cluster=of_cluster,
            may_skip=may_skip,
        )
        return time_limit(plan.recovery_limit_s + max(QUIET_GRACE_S, 2 * plan.op_timeout_s), waiting)

    if not plan.recovery_limit_s or plan.demo:
        return sequence()
    return _drained(plan, workload, history, clients(Later(begin)))


def _drained(plan: Plan, workload: Workload, history: Sequence[Op], then: Generator) -> Generator:
    """Begins `then` once a slow service has had the time for the requests that its clients gave up on."""

    def pause() -> Generator | None:
        backlog = largest_backlog(history, served_by(plan, workload))
        return backlog and sleep(min(backlog.drain_ns, DRAIN_MAX_NS) / 1e9)

    return sequence(Later(pause), then) if has_own_clients(plan) else then


def early_end(faults: Faults, final: FinalPhase | None) -> Generator:
    """The rest of a run that is stopped: all faults are undone, and then comes the `final` phase."""
    healing = nemesis(faults.healing())
    return healing if final is None else phases(healing, final.in_a_hurry())


def _beside(plan: Plan, faults: Sequence[Op], requests: Generator) -> Generator:
    """Clients until the time limit, and at least until a moment after the last of these faults."""
    length_s = max(plan.time_limit_s, max(op.time for op in faults) / 1e9 + AFTER_FAULTS_S)
    if plan.cluster not in SIMULATED:  # real faults take time, so the last one may come late
        played = sequence(Recorded(faults), sleep(AFTER_FAULTS_S))
        return rush(0, requests, nemesis(any_of(played, sleep(length_s))), until_over=True)
    return any_of(time_limit(length_s, requests), nemesis(Recorded(faults)))


def _staged(
    plan: Plan,
    workload: Workload,
    faults: Faults,
    pace: Pace,
    struck_step: Callable[[], StruckStep | None],
    mark_moves: Callable[[bool, int], None],
    seed: int,
    history: Sequence[Op],
    requests: Generator,
) -> Generator:
    """Clients until the situation is over. It is played at least once, and again until the time limit."""
    assert isinstance(faults, StagesFaults)
    start_ns = history[-1].time if history else 0
    setting = Setting(
        plan.program,
        faults,
        plan.nodes,
        not is_for_cluster(plan),
        workload.is_read_only,
        served_by(plan, workload),
        until_ns=start_ns + round(plan.time_limit_s * 1e9),
        hold_ns=round(plan.fault_interval_s / 2 * 1e9),
        timeout_ns=round(plan.op_timeout_s * 1e9),
        pace=pace,
        struck_step=struck_step,
        may_calm=plan.cluster not in SIMULATED and not plan.namespaces,
        mark_moves=mark_moves,
        shards=plan.interleaved_shards,
        between=BETWEEN if workload.reads_between_faults else (),
    )
    if workload.rests:
        setting = setting._replace(changes_to_serve=0, changes_in_fault=len(workload.during_fault()))
    return _in_bursts(plan, faults, requests, staged(setting, seed, start_ns))


def _in_bursts(plan: Plan, faults: Faults, requests: Generator, injections: Generator) -> Generator:
    waiting = [fault.begins for fault in faults.requested if fault.awaits_sync]
    calm = frozenset[str]().union(*(fault.ends for fault in faults.requested), *waiting)
    return burst(
        BURST_PER_CLIENT * plan.concurrency,
        2 * RUSH_S,
        calm,
        requests,
        injections,
        until_over=True,
        is_calm=is_calm,
    )


def _storm(
    plan: Plan,
    requests: Generator,
    faults: Faults,
    seed: int,
    in_bursts: bool,
    pace: Pace,
    history: Sequence[Op],
    reads_between: bool,
) -> Generator:
    """Clients and faults until the time limit, and until each fault had its chance. An interval longer than
    half the time limit is shortened to that, as otherwise a fault might not occur at all."""
    injections = faults.generator(interval_of(plan), seed)
    if plan.min_operations:
        return at_least(plan.min_operations, plan.time_limit_s, requests)
    if not (plan.faults and isinstance(faults, Retrying)):
        return time_limit(plan.time_limit_s, rush(RUSH_S, requests, nemesis(injections)))
    again = partial(faults.again, seed)
    if in_bursts:  # a short run of a search must stay short
        again = partial(again, first_s=plan.time_limit_s)
    planned = time_limit(plan.time_limit_s, injections)
    if plan.awaits_failovers and isinstance(faults, AimsAtLeaders):
        planned = paced_faults(plan, faults, again, pace, history, seed, reads_between)
    elif plan.cluster in SIMULATED:
        planned = continued(planned, again)
    else:
        planned = continued(sequence(planned, late_faults_held(plan, faults.requested, history)), again)
    if away := nodes_away(plan):
        planned = sequence(planned, faults.repair_others(away, seed), sleep(SERVE_S))
    planned = Attentive(planned) if plan.awaits_failovers else nemesis(planned)
    if in_bursts or any(fault.awaits_sync for fault in faults.requested):
        # These come so often that a rush before each would be most of the run.
        return _in_bursts(plan, faults, requests, planned)
    return rush(RUSH_S, requests, planned, until_over=True)
