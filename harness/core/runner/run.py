"""Carries out a plan: from its generators to a recorded history, on a cluster that is stopped at the end.

After ctrl-C, a node that does not start or a full disk, all faults are undone, the nodes are stopped, and the
history until then is kept for `harness/one_run/analysis/analyze.py`.
"""

from __future__ import annotations

import dataclasses
import math
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol, runtime_checkable

import trio
from msgspec.structs import replace

from stormcellar import marks
from stormcellar.checkers.history import NEMESIS, QUIET, Op
from stormcellar.checkers.notes import Awaiting, DataElsewhere, RunNote, ServedBefore
from stormcellar.harness.core import generators
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interfaces.cluster import (
    ArmsSteps,
    Awaited,
    ChangesNodes,
    Cluster,
    ClusterError,
    CountsQueries,
    GuardsServers,
    HasSlowFaults,
    MarksMoves,
    Measured,
    MetersNodes,
    Noting,
    ReportsAftermath,
    ReportsSteps,
    Restarted,
    Settling,
    ShowsStacks,
    Starting,
    Timed,
    TooSlow,
    client_nodes,
)
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.store_rules import Replicas
from stormcellar.harness.core.interfaces.stored_data import ADVANCING_MAX_S, DataReport, ReplicaCheck
from stormcellar.harness.core.interfaces.workload import Watcher, Workload
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.turns import Turn, left_script
from stormcellar.harness.core.plan.plan import SIMULATED, Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.runner.backlog import DRAIN_MAX_NS
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.core.runner.crash_loops import STABLE_S, StartWatch, crash_loop, exits_in
from stormcellar.harness.core.runner.deaths import NotesCollision, NotesExits, SeesExits
from stormcellar.harness.core.runner.final_phase import FinalPhase
from stormcellar.harness.core.runner.followers import is_for_cluster
from stormcellar.harness.core.runner.interpreter import interpret
from stormcellar.harness.core.runner.interpreter_sim import simulate
from stormcellar.harness.core.runner.kept_servers import KeptServers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.node_logs import note_sizes
from stormcellar.harness.core.runner.node_status import StatusRecorder
from stormcellar.harness.core.runner.observer import RUNNING, SILENT, STARTING, STOPPING, Observer
from stormcellar.harness.core.runner.pacing import Pace, allowance_s
from stormcellar.harness.core.runner.preload import TIMEOUT_MIN_S, EachKey, Loading, PreloadCalls, ReadingBack
from stormcellar.harness.core.runner.processors import (
    ProcessorMonitor,
    Shortage,
    blame_load,
    own_usage,
)
from stormcellar.harness.core.runner.quiet_phase import (
    Owed,
    has_own_clients,
    owed_after,
    owed_by,
    served_by,
    settled_by,
)
from stormcellar.harness.core.runner.recorder import Recorder, RecorderError
from stormcellar.harness.core.runner.schedule import (
    LOOK_AT_REPLICAS,
    Faults,
    early_end,
    played_again,
    replayed,
    schedule,
)
from stormcellar.harness.core.runner.scheduler import Scheduler
from stormcellar.harness.core.runner.server_watch import ServerWatch
from stormcellar.harness.core.runner.signals import Overdue, StopRequest, abandonment
from stormcellar.harness.core.runner.stalls import Stall, StallDetector
from stormcellar.harness.core.runner.supervisor import Supervisor
from stormcellar.harness.core.runner.virtual import HasClients, HoldsUp, TimesSteps, VirtualCluster
from stormcellar.harness.statements.recording import Recording, RecordsSteps
from stormcellar.harness.statements.traces.recorder import (
    SIMULATED_EPOCH_NS,
    Traceable,
    TraceRecorder,
    traced_run,
)

FAULT_TIMEOUT_S: Final = 90.0
"""The timeout of a nemesis operation on a real cluster."""

GRACE_S: Final = 180.0
"""The time after its time limit in which a real run must undo its faults and finish its operations."""

STOP_POLL_S: Final = 0.1
EXIT_S: Final = 0.5


@runtime_checkable
class HasLoop(Protocol):
    """A real cluster whose trio loop outlives the run, as its nodes do."""

    def complete(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs `work` in that loop, and waits for it."""


@runtime_checkable
class SetsUpClients(Protocol):
    """A real cluster that must know what its clients do."""

    async def clients(self, workload: Workload) -> ClientThreads:
        """Returns them once the workload's set-up has run. Raises `ClusterError`."""


@runtime_checkable
class WalksJourneys(Protocol):
    def has_walked(self) -> bool:
        """Whether a journey's function has returned. The rest of its set-up gives the nodes nothing new."""


class Pieces(NamedTuple):
    """The objects that a plan names. `recorded`: operations and faults to play in place of drawn ones.
    `supervised`: the nodes whose programs are restarted when they exit. `awaits_work`: whether the workload
    has an `eventually` rule. `turns`: the script for `recorded`."""

    workload: Workload
    nemesis: Faults
    cluster: Cluster
    recorded: Sequence[Op] | None = None
    supervised: Sequence[str] = ()
    awaits_work: bool = False
    turns: Sequence[Turn] = ()
    fault_schedule: Sequence[Op] = ()
    """Faults to play in place of random ones, beside random operations."""
    placement: Replicas | None = None
    """Where the keys are, if the system offers `replicas`."""
    is_database: bool = False
    """Whether the system is a described database. If one of its nodes exits, that is judged and the node is
    started again, whereas any other exit ends the run. Its real servers are also recorded for the report."""
    secret: Callable[[], str] = str
    """Returns its password, if it has one."""
    kept: KeptServers | None = None
    """The owner of the cluster, if that serves further runs."""
    past: Sequence[Op] = ()
    """The history of an earlier run on the same cluster. This run then only repeats its final operations."""
    served_before: tuple[Owed, ...] = ()
    """What the same cluster has served in earlier rounds."""
    is_judged_if_overdue: bool = False
    """Whether the run returns what it has recorded if its search runs out of time, instead of raising
    `Overdue`."""
    replica_check: Callable[[Cluster], ReplicaCheck | None] | None = None
    """Makes the check of the replicas, if the system has one."""
    may_lose_preloaded: bool = False
    notes: Sequence[str] = ()
    """What the system has to say about its settings."""
    watcher: Watcher | None = None
    """Replaces the workload's own for `--stop-on-violation`."""
    outgrown: Callable[[], str] = str
    """Is called for each event, and returns a sentence once the history must not grow any further."""

    @property
    def requested(self) -> tuple[RequestedFault, ...]:
        return self.nemesis.requested


@dataclass(slots=True)
class RecordedRun:
    """The history of a run, and the SHA-256 of its file.

    `interrupted_s` is the time at which the run was told to stop early. `failures` say why it could not start
    or go on, `notes` what else a reader should know, a sentence each. `stalls` are those of the harness.
    `stayed_down`: by node, why it did not run again after a fault had ended it. `shortages` of processor
    time."""

    history: list[Op] = field(default_factory=list)
    digest: str = ""
    interrupted_s: float | None = None
    failures: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    stalls: list[Stall] = field(default_factory=list)
    stayed_down: dict[str, str] = field(default_factory=dict)
    shortages: list[Shortage] = field(default_factory=list)
    quiet: list[Op] = field(default_factory=list)
    """The events of the quiet phase."""
    recording: Recording = field(default_factory=Recording)
    gate: Gate = field(default_factory=Gate, compare=False)
    """It knows which turns of the script took place."""
    typed_notes: list[RunNote] = field(default_factory=list)
    secrets: list[str] = field(default_factory=list, repr=False)
    """The passwords and keys with which the servers were started, which their logs may repeat."""
    began_s: float = field(default=0.0, compare=False)
    """The time 0 of a real run's history, on the monotonic clock."""
    was_cut_short: bool = False
    """Whether it ended at once, without undoing its faults or finishing its final operations."""
    stored_data: list[DataReport] = field(default_factory=list)
    is_replay: bool | None = None
    """Whether its clients played recorded operations, which need not include final ones. Earlier releases
    have not stored that."""


def execute(
    plan: Plan,
    pieces: Pieces,
    run_dir: RunDir,
    observer: Observer = SILENT,
    stop: StopRequest | None = None,
) -> RecordedRun:
    """Raises `RecorderError` only if the history's file cannot be created. After an unexpected exception the
    events until then are in the file."""
    stop = stop or StopRequest()
    recorder = Recorder(run_dir.history)
    recorded = RecordedRun(recorder.history, gate=_gate(plan, pieces), is_replay=pieces.recorded is not None)
    if pieces.served_before:
        recorded.typed_notes.append(ServedBefore(pieces.served_before))
    stream = (pieces.watcher or pieces.workload.stream()) if plan.stop_on_violation else None
    masking = Masking(plan.set, pieces.secret, pieces.is_database)
    servers = ServerWatch(pieces.cluster, run_dir, pieces.secret, masking)
    supervisor = Supervisor(
        pieces.cluster, pieces.requested, pieces.is_database, servers.mask, plan.expected_exits
    )

    failover_times = pieces.kept.failover_times if pieces.kept else None
    pace = Pace(plan, pieces.requested, pieces.workload, failover_times, is_drill=run_dir.drill.exists())
    final_phase = FinalPhase(plan, pieces.workload, recorder.history, pace)
    follows_absences = plan.has_failover or (pieces.is_database and plan.cluster not in SIMULATED)
    holding = pieces.cluster if isinstance(pieces.cluster, HoldsUp) else None
    changes = pieces.cluster.node_changes() if isinstance(pieces.cluster, ChangesNodes) else None

    def on_event(op: Op) -> None:
        op = masking.event(op)
        if holding is not None and not op.final:
            pieces.workload.held_up_s = min(holding.held_up_s(), op.time / 1e9)
        if op.final == QUIET:
            if traces is not None:
                traces.end(op.time)
            recorded.quiet.append(op)
            append_lines(run_dir.quiet, op)
            return
        if op.process == NEMESIS:
            note_sizes(run_dir, op.time / 1e9)
            supervisor.on_fault(op)
        elif op.type == "ok" and changes is not None:
            changes.note_success()
        if follows_absences:
            pace.absences.on_event(op)
        final_phase.on_event(op)
        recorder.record(op)
        observer.on_op(op)
        if stream is not None and stream.feed(op) is not None:
            stop.requested = run.has_violation = True
        elif not stop.requested and (outgrown := pieces.outgrown()):
            stop.requested = True
            recorded.failures.append(outgrown)

    replicas = pieces.replica_check(pieces.cluster) if pieces.replica_check else None
    for op in pieces.past:
        recorder.record(op)
    if pieces.past:
        generator = final_phase.generator()
    elif pieces.recorded is None:
        of_programs = isinstance(pieces.cluster, HasClients)
        generator = schedule(
            plan,
            pieces.workload,
            pieces.nemesis,
            recorder.history,
            of_programs,
            pieces.placement,
            pieces.fault_schedule,
            pace,
            pieces.cluster.struck_step if isinstance(pieces.cluster, ArmsSteps) else lambda: None,
            pieces.served_before,
            pieces.cluster.mark_moves if isinstance(pieces.cluster, MarksMoves) else lambda *mark: None,
            replicas,
            final_phase,
        )
    else:
        gate = recorded.gate if pieces.turns else None
        generator = replayed(
            plan,
            pieces.recorded,
            pieces.workload,
            pieces.nemesis,
            recorder.history,
            gate,
            replicas,
            final_phase,
        )
    nodes = client_nodes(pieces.cluster)
    scheduler = Scheduler(
        generator, plan.concurrency, on_event, nodes, supervisor.next_operation, pieces.past
    )
    traces = _traces(plan, pieces.cluster, run_dir) if plan.traces else None
    run = _Run(
        plan,
        pieces,
        run_dir,
        observer,
        stop,
        recorder,
        scheduler,
        supervisor,
        servers,
        masking,
        recorded,
        pace,
        final_phase,
        traces,
        replicas,
    )
    before = traced_run.set(traces.run if traces else "")
    try:
        with marks.failures_in(run_dir.nodes / "clients.log"):
            _carry_out(run, pieces.cluster)
    except* (ClusterError, RecorderError) as errors:
        recorded.failures.append(str(_first(errors)))
        for node in () if recorder.history else pieces.supervised:  # this may be why it did not start
            exits = exits_in(run_dir.nodes / f"{node}.log")
            if len(exits) > 1 and exits[-1].describe(node) not in recorded.failures:
                recorded.failures.append(exits[-1].describe(node))
    finally:
        traced_run.reset(before)
        servers.mask_logs()
        if traces is not None:
            recorded.notes += traces.close(recorder.history, run_dir.nodes)
        try:
            recorder.close()
        except RecorderError as error:
            if str(error) not in recorded.failures:
                recorded.failures.append(str(error))
    recorded.digest = recorder.digest
    _mask(recorded, masking)
    return recorded


def _mask(recorded: RecordedRun, masking: Masking) -> None:
    """The events have been masked as they were recorded."""
    recorded.failures = masking.within(recorded.failures)
    recorded.notes = masking.within(recorded.notes)
    recorded.typed_notes = masking.within(recorded.typed_notes)
    recorded.stayed_down = masking.within(recorded.stayed_down)
    recorded.secrets = sorted(masking.known)


def _carry_out(run: _Run, cluster: Cluster) -> None:
    if isinstance(cluster, VirtualCluster):
        run.simulated(cluster)
        abandonment.check()
        return
    if run.pieces.kept is not None:
        run.pieces.kept.complete(run.real)
    elif isinstance(cluster, HasLoop):
        cluster.complete(run.real)
    else:
        trio.run(run.real)
    try:
        abandonment.check_time()
    except Overdue:
        has_begun = len(run.recorded.history) > len(run.pieces.past)
        if not (run.pieces.is_judged_if_overdue and has_begun):
            raise


def _traces(plan: Plan, cluster: Cluster, run_dir: RunDir) -> TraceRecorder:
    """Raises `RecorderError`."""
    options = repr(replace(plan, argv=(), versions={}))
    try:
        traces = TraceRecorder(run_dir.traces, options if plan.cluster in SIMULATED else None)
    except OSError as error:
        raise RecorderError(f"the traces {run_dir.traces} cannot be written: {error.strerror}") from error
    if isinstance(cluster, Traceable):
        cluster.trace(traces)
    return traces


@dataclass(slots=True)
class _Run:
    plan: Plan
    pieces: Pieces
    run_dir: RunDir
    observer: Observer
    stop: StopRequest
    recorder: Recorder
    scheduler: Scheduler
    supervisor: Supervisor
    servers: ServerWatch
    masking: Masking
    recorded: RecordedRun
    pace: Pace
    final_phase: FinalPhase
    traces: TraceRecorder | None = None
    replicas: ReplicaCheck | None = None
    has_violation: bool = False
    """Whether `--stop-on-violation` has found one."""
    starts: StartWatch = field(init=False)

    def __post_init__(self) -> None:
        logs = {node: self.run_dir.nodes / f"{node}.log" for node in self.pieces.supervised}
        self.starts = StartWatch(logs, self.recorded.history, self.plan.allow_errors)

    def simulated(self, cluster: VirtualCluster) -> None:
        world, own_clients = cluster.world, None
        was_up = False

        def during_set_up() -> None:
            abandonment.check_time()
            self._check_starts()

        def on_progress(now: int) -> None:
            if self.traces is not None:
                self.traces.begin(SIMULATED_EPOCH_NS, world.now - now)
            abandonment.check_time()
            progress.tick()
            self.starts.check()
            self.recorder.tick()
            samples.read(cluster, now / 1e9)
            self.observer.tick(now / 1e9, cluster.states())

        def for_each_key(keys: EachKey) -> None:
            simulate(
                self._scheduler_for(keys),
                cluster,
                PreloadCalls(self.pieces.workload),
                self._invoke_fault,
                op_timeout_s=max(self.plan.op_timeout_s, TIMEOUT_MIN_S),
                should_stop=self._must_end,
                early_end=generators.sequence,
                on_progress=lambda now: during_set_up(),
                own_clients=own_clients,
            )

        try:
            world.complete(cluster.setup(self.run_dir.path))
            was_up = True
            if isinstance(cluster, HasClients):
                with self._noting_other_data():
                    own_clients = world.complete(cluster.performer(self.pieces.workload), during_set_up)
            if self.plan.preload_keys:
                with self._loading() as loading:
                    for_each_key(loading)
        except ClusterError as error:
            if was_up:  # a node that has exited may be why the set-up failed
                world.complete(self._show_stacks_after(error))
                self._conclude(cluster)
            world.complete(cluster.teardown())
            raise
        except KeyboardInterrupt:
            world.complete(cluster.teardown())
            raise
        self._begin_node_steps()
        self.starts.begin()
        self.supervisor.begin(self.scheduler.is_fault_due)
        start = world.now
        samples = StatusRecorder(self.run_dir.status_samples, self.plan.time_limit_s)
        self.observer.phase(RUNNING)
        if self.plan.has_failover and self.plan.faults and len(self.plan.nodes) > 1:
            sampling = self.servers.follow_simulated(lambda: (world.now - start) / 1e9, self.pace.absences)
            world.spawn(sampling, lambda _: None)
        try:
            simulate(
                self.scheduler,
                cluster,
                self.pieces.workload,
                self._invoke_fault,
                op_timeout_s=self.plan.op_timeout_s,
                should_stop=lambda: (
                    bool(cluster.unexpected_deaths()) or self._is_stopped((world.now - start) / 1e9)
                ),
                early_end=self._early_end,
                on_progress=on_progress,
                own_clients=own_clients,
                gate=self.recorded.gate if self.pieces.turns else None,
            )
            self.recorded.gate.end()
            if self.plan.preload_keys:
                with self._reading_back() as reading:
                    for_each_key(reading)
            world.complete(self._look_inside(cluster))
            world.complete(self._check_service(cluster, 0.0))
        finally:
            self.servers.is_over = True
            if isinstance(cluster, RecordsSteps):
                self._keep_steps(cluster.recording(start))
            self.supervisor.end(world.now - start)
            self._conclude(cluster)
            world.complete(cluster.teardown())

    async def real(self) -> None:
        self.observer.phase(STARTING)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(until_abandoned, nursery.cancel_scope)
                if (clients := await self._set_up()) is not None:
                    if self.plan.preload_keys and not self.pieces.past:
                        with self._loading() as loading:
                            await self._for_each_key(loading)
                    self.observer.phase(RUNNING)
                    await self._interpreted(clients)
                nursery.cancel_scope.cancel()
            self.observer.phase(STOPPING)
        finally:
            with trio.CancelScope(shield=True):
                await self._tear_down()

    async def _tear_down(self) -> None:
        if self.pieces.kept is None:
            cluster = self.pieces.cluster
            try:
                await cluster.teardown()
            finally:
                if isinstance(cluster, ReportsAftermath) and cluster.aftermath is not None:
                    self.recorded.typed_notes.append(cluster.aftermath)
            return
        sizes = await self.pieces.kept.end_round(self.run_dir)
        events = (*self.recorded.history[-1:], *self.recorded.quiet[-1:])
        self.servers.note_log_sizes(max([op.time for op in events], default=0) / 1e9, sizes)

    async def _set_up(self) -> ClientThreads | None:
        """Returns None if a stop was requested meanwhile, since hosts may take minutes to start."""
        clients, kept = None, self.pieces.kept
        processors = ProcessorMonitor()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_start, processors, nursery.cancel_scope)
            try:
                await (kept.begin_round() if kept else self.pieces.cluster.setup(self.run_dir.path))
                nursery.start_soon(self._watch_starts)
                with self._noting_other_data():
                    clients = await self._clients()
                self._check_refusals()
                if kept is not None:
                    kept.setups = await self.servers.describe(kept.setups)
                elif self.pieces.is_database:
                    await self.servers.describe()
            except ClusterError as error:
                self._check_refusals()
                await self._show_stacks_after(error)
                if isinstance(self.pieces.cluster, Noting):
                    self.recorded.notes += self.pieces.cluster.notes()
                raise blame_load(error, processors.found) from None
            nursery.cancel_scope.cancel()
        return clients

    async def _for_each_key(self, keys: EachKey) -> None:
        await interpret(
            self._scheduler_for(keys),
            self.pieces.cluster,
            PreloadCalls(self.pieces.workload),
            self._invoke_fault,
            op_timeout_s=max(self.plan.op_timeout_s, TIMEOUT_MIN_S),
            nemesis_timeout_s=FAULT_TIMEOUT_S,
            hard_deadline_s=math.inf,
            should_stop=self._must_end,
            early_end=generators.sequence,
            tick=lambda: None,
        )

    def _scheduler_for(self, keys: EachKey) -> Scheduler:
        nodes = client_nodes(self.pieces.cluster)
        return Scheduler(generators.clients(keys), self.plan.concurrency, lambda op: progress.tick(), nodes)

    def _must_end(self) -> bool:
        return self.stop.requested or bool(self.pieces.cluster.unexpected_deaths())

    @contextmanager
    def _loading(self) -> Iterator[Loading]:
        """Raises `ClusterError` unless all keys get written."""
        self.observer.phase("preloading keys")
        loading = Loading(self.plan)
        yield loading
        if loading.failure() and not self.stop.requested:
            raise ClusterError("; ".join([*self.pieces.cluster.unexpected_deaths(), loading.failure()]))

    @contextmanager
    def _reading_back(self) -> Iterator[ReadingBack]:
        self.observer.phase("reading the preloaded keys")
        reading = ReadingBack(self.plan, self.pieces.may_lose_preloaded)
        yield reading
        self._keep(reading.report(self._must_end()))

    def _keep(self, report: DataReport | None) -> None:
        if report is not None:
            report = self.masking.within(report)
            self.recorded.stored_data.append(report)
            append_lines(self.run_dir.stored_data, report)

    async def _show_stacks_after(self, error: ClusterError) -> None:
        if isinstance(error, TooSlow) and isinstance(self.pieces.cluster, ShowsStacks):
            await self.pieces.cluster.show_stacks()

    def _check_refusals(self) -> None:
        """A refused connection is the reason for whatever else has failed. Raises `ClusterError`."""
        if isinstance(self.pieces.cluster, GuardsServers) and (refusals := self.pieces.cluster.refusals()):
            raise ClusterError(refusals[0]) from None

    @contextmanager
    def _noting_other_data(self) -> Iterator[None]:
        """Surrounds the set-up of the workload."""
        cluster = self.pieces.cluster
        if not (self.pieces.workload.compares_contents and isinstance(cluster, CountsQueries)):
            yield
            return
        found = cluster.watch_other_data()
        yield
        self.recorded.typed_notes += map(DataElsewhere, found())

    async def _clients(self) -> ClientThreads:
        if isinstance(self.pieces.cluster, SetsUpClients):
            return await self.pieces.cluster.clients(self.pieces.workload)
        clients = ClientThreads(self.pieces.cluster, self.pieces.workload)
        await clients.set_up()
        return clients

    async def _watch_start(self, processors: ProcessorMonitor, scope: trio.CancelScope) -> None:
        """Shows the progress, measures shortages, and cancels the start when a stop is requested."""
        cluster = self.pieces.cluster
        steps = cluster.steps if isinstance(cluster, Starting) else dict[str, str]
        while not self._is_stopped(0.0):
            self.observer.starting(steps())
            self._measure(processors, trio.current_time())
            await trio.sleep(STOP_POLL_S)
        scope.cancel()

    def _measure(self, processors: ProcessorMonitor, now_s: float) -> None:
        if processors.is_due(now_s):
            cluster = self.pieces.cluster
            of_hosts = cluster.processors() if isinstance(cluster, Measured) else {}
            of_nodes = cluster.node_ticks() if isinstance(cluster, MetersNodes) else {}
            processors.tick(now_s, own_usage() | of_hosts, of_nodes)

    async def _interpreted(self, clients: ClientThreads) -> None:
        cluster = self.pieces.cluster
        self._begin_node_steps()
        self.starts.begin()
        past_s = self.pieces.past[-1].time / 1e9 if self.pieces.past else 0.0
        start = trio.current_time() - past_s
        self.recorded.began_s = time.monotonic() - past_s
        for fault in self.pieces.kept.faults if self.pieces.kept else ():
            healed_s = round(fault.healed_s - self.recorded.began_s, 3)
            self.recorded.typed_notes.append(replace(fault, healed_s=healed_s))
        if self.traces is not None:
            self.traces.begin(now := time.time_ns(), now)
        stalls = StallDetector(self.run_dir.stalls, past_s)
        self.recorded.stalls = stalls.spans
        processors = ProcessorMonitor(self.run_dir.shortages)
        self.recorded.shortages = processors.found

        def elapsed_s() -> float:
            return trio.current_time() - start

        def should_stop() -> bool:
            return bool(cluster.unexpected_deaths()) or self._is_stopped(elapsed_s())

        def is_fault_due() -> bool:
            """At the time limit, all faults are to be healed. A script has its own order, and a situation
            its own end."""
            if self.pieces.turns:
                return False
            is_over = elapsed_s() >= self.plan.time_limit_s and not self.plan.situation
            return is_over or self.scheduler.is_fault_due()

        def tick() -> None:
            self.starts.check()
            stalls.tick(elapsed_s())
            self._measure(processors, elapsed_s())
            self.recorder.tick()
            self.observer.tick(elapsed_s(), cluster.states())

        self.supervisor.begin(is_fault_due)
        try:
            async with trio.open_nursery() as beside:
                if self.pieces.is_database:
                    began_at = time.time() - elapsed_s()
                    beside.start_soon(self.servers.follow, began_at, elapsed_s, self.pace.absences)
                if "status" in self.plan.offers:
                    samples = StatusRecorder(self.run_dir.status_samples, self.plan.time_limit_s)
                    beside.start_soon(samples.poll, cluster, elapsed_s)
                is_finished = await interpret(
                    self.scheduler,
                    cluster,
                    self.pieces.workload,
                    self._invoke_fault,
                    op_timeout_s=self.plan.op_timeout_s,
                    nemesis_timeout_s=FAULT_TIMEOUT_S + self._slow_fault_s,
                    hard_deadline_s=past_s + self.plan.time_limit_s + self._ending_s,
                    should_stop=should_stop,
                    early_end=self._early_end,
                    tick=tick,
                    clients=clients,
                    gate=self.recorded.gate if self.pieces.turns else None,
                    start_s=start,
                    extended_s=lambda: self.final_phase.progress_ns / 1e9 + self._ending_s,
                )
                if not (is_finished or self.recorded.quiet):
                    self.pace.note_expiry(Awaiting.END, round(elapsed_s() * 1e9))
                if self.pieces.is_database and self.plan.recovery_limit_s:
                    await self._await_returns(elapsed_s)
                beside.cancel_scope.cancel()
            self.recorded.gate.end()
            if self.plan.preload_keys:
                with self._reading_back() as reading:
                    await self._for_each_key(reading)
            await self._await_exit(cluster)
            await self._look_inside(cluster)
            # A script's workers have had their time to start, because the cluster waits for them.
            await self._check_service(cluster, 0.0 if self.pieces.turns else STABLE_S - elapsed_s())
            if isinstance(cluster, Settling) and not cluster.unexpected_deaths():
                await cluster.settle()
            await self.supervisor.note_fatal_signals(elapsed_s)
        except* trio.Cancelled:
            self.recorded.was_cut_short, self.recorded.interrupted_s = True, elapsed_s()
            raise
        finally:
            if isinstance(cluster, RecordsSteps):
                self._keep_steps(cluster.recording(round(start * 1e9)))
            self.supervisor.end(round(elapsed_s() * 1e9), self.pieces.kept is not None)
            self._conclude(cluster)

    @property
    def _slow_fault_s(self) -> float:
        cluster = self.pieces.cluster
        return cluster.slow_fault_s if isinstance(cluster, HasSlowFaults) else 0.0

    @property
    def _ending_s(self) -> float:
        """The time that a real run may take after its time limit, or after the last progress of its final
        operations. After that it counts as stuck, so each phase may first use up its own limit."""
        plan = self.plan
        injections = max(len(plan.program.injections), len(plan.faults))
        faults_s = allowance_s(plan) + injections * self._slow_fault_s
        final_reads_s = self.pieces.workload.final_s
        if self.replicas:
            final_reads_s += ADVANCING_MAX_S
        quiet_phase_s = plan.recovery_limit_s
        if has_own_clients(plan):
            quiet_phase_s += 2 * DRAIN_MAX_NS / 1e9
        return faults_s + final_reads_s + quiet_phase_s + GRACE_S

    async def _await_returns(self, elapsed_s: Callable[[], float]) -> None:
        """Gives each healed node its time to come back, even if no client needs it."""
        cluster = self.pieces.cluster
        while isinstance(cluster, Awaited) and not self._must_end():
            states, expected = cluster.states(), self.pace.absences.expected()
            healed_ns = [since_ns for node, since_ns in expected.items() if states.get(node) == "up"]
            if not healed_ns or elapsed_s() * 1e9 >= max(healed_ns) + self.pace.recovery_ns:
                return
            await trio.sleep(STOP_POLL_S / 4)

    async def _invoke_fault(self, op: Op) -> Op:
        if self.replicas is not None and op.f == LOOK_AT_REPLICAS.f:
            await self._look_at(self.replicas, op.time)
            return op
        return await self.supervisor.invoke(op, self.pieces.nemesis.invoke)

    async def _look_at(self, replicas: ReplicaCheck, now_ns: int) -> None:
        try:
            await replicas.look(now_ns)
        except Exception as error:  # the interpreter would only put it into an event that is not recorded
            replicas.is_over = True
            self.recorded.failures.append(f"the replicas could not be checked: {error!r}")

    async def _await_exit(self, cluster: Cluster) -> None:
        """A process closes its connections a moment before its exit can be seen. So if the last operation got
        no response, it may just have crashed its server."""
        history = self.recorded.history
        last = next((op for op in reversed(history) if op.process != NEMESIS), None)
        if last is not None and last.type != "ok" and isinstance(cluster, NotesExits):
            with trio.move_on_after(EXIT_S):
                while not cluster.unexpected_deaths():  # noqa: ASYNC110 -- clusters have no event for it
                    await trio.sleep(EXIT_S / 50)

    def _check_starts(self) -> None:
        """Called during the set-up, which takes minutes for a journey. Raises `ClusterError`."""
        if isinstance(self.pieces.cluster, WalksJourneys) and self.pieces.cluster.has_walked():
            self.starts.begin()
        self.starts.check()

    async def _watch_starts(self) -> None:
        while self.pieces.supervised:
            self._check_starts()
            await trio.sleep(STOP_POLL_S)

    async def _look_inside(self, cluster: Cluster) -> None:
        """Notes where the logs end, since errors during the shutdown are no violations. If the system has not
        recovered, its nodes then write into their logs where they are waiting."""
        history, quiet = self.recorded.history, self.recorded.quiet
        note_sizes(
            self.run_dir, max([op.time for op in (*history[-1:], *quiet[-1:])], default=0) / 1e9, is_end=True
        )
        if quiet and isinstance(cluster, ShowsStacks):
            is_served = served_by(self.plan, self.pieces.workload)
            of_cluster = is_for_cluster(self.plan)
            owed = owed_after(
                history, is_served, self.pieces.requested, of_cluster, self.pieces.served_before
            )
            tried = {pair for op in quiet for pair in owed_by(op, owed)}
            if tried - {pair for op in quiet for pair in settled_by(op, owed, is_served, of_cluster)}:
                await cluster.show_stacks()

    async def _check_service(self, cluster: Cluster, booting_s: float) -> None:
        """Finds the parts of a service that took no part in the run. A program that has not exited yet may
        still be starting for `booting_s`."""
        if self.stop.requested or cluster.unexpected_deaths():
            return
        if isinstance(cluster, CountsQueries) and (unused := await cluster.unused_servers()):
            append_lines(self.run_dir.unused, *unused)
        for node in self.pieces.supervised:
            assert isinstance(cluster, Timed)
            if last := await crash_loop(self.run_dir.nodes / f"{node}.log", cluster, booting_s):
                # A job that is meant to finish, such as `rq worker --burst`, if a rule awaits its work.
                is_job = last.status == 0 and self.pieces.awaits_work
                (self.recorded.notes if is_job else self.recorded.failures).append(last.describe(node))

    def _begin_node_steps(self) -> None:
        if isinstance(cluster := self.pieces.cluster, ReportsSteps):
            cluster.begin_steps()

    def _keep_steps(self, recording: Recording) -> None:
        end_ns = self.pieces.workload.steps_end_ns(self.recorded.history)
        steps = [it for it in recording.steps if end_ns is None or it.sent_ns < recording.start_ns + end_ns]
        self.recorded.recording = dataclasses.replace(recording, steps=steps)

    def _conclude(self, cluster: Cluster) -> None:
        """Records what the cluster knows at the end."""
        self.recorded.failures += cluster.unexpected_deaths()
        self.recorded.typed_notes += [*self.supervisor.crashes, *self.pace.expired]
        if self.replicas is not None:
            self._keep(self.replicas.report)
        if isinstance(cluster, TimesSteps):
            self._keep(cluster.blocked_node())
        if isinstance(cluster, NotesExits):
            self.recorded.typed_notes += cluster.exits()
        if isinstance(cluster, NotesCollision) and cluster.collision is not None:
            self.recorded.typed_notes.append(cluster.collision)
        self.recorded.typed_notes += left_script(self.recorded.gate.missed())
        if isinstance(cluster, Noting):
            self.recorded.notes += cluster.notes()
        if isinstance(cluster, Restarted):
            self.recorded.stayed_down = cluster.stayed_down()
        if self.recorded.stayed_down and isinstance(cluster, SeesExits):
            self.recorded.typed_notes += cluster.deaths.refusals()

    def _early_end(self) -> Generator:
        """With final operations only if the user stops the run, not after a violation or a node's death. Once
        the quiet phase has begun, they are done, and all faults are undone."""
        self.recorded.gate.end()
        if self.recorded.quiet:
            return generators.sequence()
        is_users_wish = self.stop.requested and not self.has_violation
        return early_end(self.pieces.nemesis, self.final_phase if is_users_wish else None)

    def _is_stopped(self, elapsed_s: float) -> bool:
        if self.stop.requested and self.recorded.interrupted_s is None:
            self.recorded.interrupted_s = elapsed_s
            self.observer.phase("stopping: undoing faults, and finishing what is under way")
        return self.stop.requested


async def until_abandoned(scope: trio.CancelScope) -> None:
    while not (abandonment.is_requested or abandonment.is_overdue()):
        progress.tick()
        await trio.sleep(STOP_POLL_S)
    scope.cancel()


def _first(group: BaseExceptionGroup[Exception]) -> BaseException:
    """The first exception in nested groups."""
    first: BaseException = group
    while isinstance(first, BaseExceptionGroup):
        first = first.exceptions[0]
    return first


def _gate(plan: Plan, pieces: Pieces) -> Gate:
    """It must not wait for the turns of final operations that the run generates again."""
    recorded = pieces.recorded or ()
    left_out = {op.index for op in recorded}
    left_out -= {op.index for op in played_again(plan, recorded, pieces.workload)}
    return Gate([turn for turn in pieces.turns if turn.operation not in left_out])
