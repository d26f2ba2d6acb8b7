"""A model of a primary with its standbys, on which the schedule of a run is played in virtual time."""

from itertools import count

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, QUIET
from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers, ServerSample
from stormcellar.harness.core.runner.absences import cut_off
from stormcellar.harness.core.runner.pacing import Pace
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.schedule import schedule
from stormcellar.harness.core.runner.scheduler import Dispatch, Finished, Scheduler
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.systems import Client, Database

MS = 1_000_000
S = 1000 * MS
SAMPLE_NS = 200 * MS


class Sets(Client):
    def read(self, key): ...
    def add(self, key, element): ...


class Described(Database):
    client = Sets
    run = {"nodes": 3, "workload": "set-full", "rate": 10, "concurrency": 3, "op-timeout": 5}  # noqa: RUF012

    def primaries(self, nodes): ...


class Standbys:
    """A standby takes over `failover_s` after the primary is gone, if a majority is left. Unless the model
    `is_safe`, a primary that is cut off keeps acknowledging. A node serves `start_s` after its start, and one
    in `broken` never does. With `forwards`, each node passes its requests on to the primary. A deposed
    primary keeps all clients for `lingers_s` after the healing, and shows them its own writes."""

    name = "local"
    role_names = ("primary", "replica")

    def __init__(
        self,
        failover_s=30.0,
        *,
        is_safe=False,
        start_s=0.0,
        broken=(),
        forwards=False,
        has_primaries=True,
        refusal="a standby",
        lingers_s=0.0,
    ):
        self.lingers_ns, self.steps_down_ns, self.doomed = lingers_s * S, 0, {}
        self.failover_ns, self.start_ns = failover_s * S, start_s * S
        self.is_safe, self.broken, self.forwards = is_safe, broken, forwards
        self.has_primaries, self.refusal = has_primaries, refusal
        self.nodes, self.now = (), 0
        self.primary, self.deposed, self.gone_ns = "n1", "", None
        self.down, self.cut_off, self.ready_ns = set(), frozenset(), {}
        self.kept, self.unreplicated = {}, {}

    def states(self):
        return {node: "down" if node in self.down else "up" for node in self.nodes}

    async def roles(self):
        return {"primary": self.leaders(), "replica": tuple(set(self.nodes) - set(self.leaders()))}

    async def kill(self, nodes):
        self.down |= set(nodes)
        return Evidence(True, "killed")

    async def start(self, nodes):
        for node in self.down.intersection(nodes):
            self.down.remove(node)
            self.ready_ns[node] = float("inf") if node in self.broken else self.now + self.start_ns
        return Evidence(True, "started")

    async def cut(self, grudge):
        self.cut_off = cut_off(grudge, self.nodes)
        return Evidence(True, "cut")

    async def heal(self):
        self.steps_down_ns = self.now + self.lingers_ns
        self.cut_off = frozenset()
        self.advance(self.now)
        return Evidence(True, "healed")

    def is_up(self, node):
        return node not in self.down and self.now >= self.ready_ns.get(node, 0)

    def leaders(self):
        return tuple(node for node in self.nodes if node in (self.primary, self.deposed) and self.is_up(node))

    def advance(self, now):
        self.now = now
        connected = [node for node in self.nodes if self.is_up(node) and node not in self.cut_off]
        lingers = self.deposed in self.cut_off or now < self.steps_down_ns
        if not (lingers and self.is_up(self.deposed)):
            self.deposed = ""
        if self.primary in connected:
            self.gone_ns = None
            for key, elements in self.unreplicated.items():
                self.kept.setdefault(key, []).extend(elements)
            self.unreplicated = {}
        elif self.gone_ns is None:
            self.gone_ns = now
        elif now - self.gone_ns >= self.failover_ns and 2 * len(connected) > len(self.nodes):
            self.primary, self.deposed, self.gone_ns, self.unreplicated = connected[0], self.primary, None, {}

    def perform_at_first_primary(self, op):
        if op.f == "read":
            return replace(
                op, type="ok", value=sorted([*self.kept.get(op.key, ()), *self.doomed.get(op.key, ())])
            )
        self.doomed.setdefault(op.key, []).append(op.value)
        return replace(op, type="ok")

    def perform(self, op):
        if self.lingers_ns and (self.deposed or self.primary in self.cut_off):
            return self.perform_at_first_primary(op)
        server = self.primary if self.forwards and op.node not in self.cut_off else op.node
        is_cut_off = server in self.cut_off
        if not (self.is_up(op.node) and self.is_up(server)):
            return replace(op, type="fail", error=f"{op.node}: the node is down")
        if server not in self.leaders() or (is_cut_off and (self.is_safe or self.forwards or op.f == "read")):
            return replace(op, type="fail", error=self.refusal)
        if op.f == "read":
            return replace(op, type="ok", value=sorted(self.kept.get(op.key, ())))
        if server != self.deposed:
            (self.unreplicated if is_cut_off else self.kept).setdefault(op.key, []).append(op.value)
        return replace(op, type="ok")


def play(model, folder, description=Described, times=None, **options):
    """The summary of a run on this model."""
    definition = Definition(system=description)
    given = {"seed": 1, "time_limit_s": 20.0, "fault_interval_s": 10.0, "fixed_timing": False, **options}
    plan = complete(
        {"faults": ("partition", "kill"), **given} if "situation" not in given else given, (), definition
    )
    plan = replace(plan, objects=())
    workload, _ = catalog.asked_for(plan, definition)
    nemesis, model.nodes = catalog.faults_for(plan.fault_specs, plan.nodes), plan.nodes
    run_dir, recorded = RunDir(folder), RecordedRun()
    run_dir.nodes.mkdir(parents=True)
    run_dir.servers.write_bytes(msgspec.json.encode(Servers(0.0, {})))
    pace = Pace(plan, nemesis.requested, workload, times)
    samples = [ServerSample(0.0, healthy={})]
    pace.absences.on_sample(samples[0])

    def record(op):
        if op.final == QUIET:
            recorded.quiet.append(op)
        else:
            recorded.history.append(op)
            pace.absences.on_event(op)

    def sample():
        taken = [ServerSample(model.now / S, model.leaders())] if model.has_primaries else []
        if expected := pace.absences.expected():
            taken.append(ServerSample(model.now / S, healthy={node: model.is_up(node) for node in expected}))
        for each in taken:
            samples.append(each)
            pace.absences.on_sample(each)

    generator = schedule(plan, workload, nemesis, recorded.history, pace=pace)
    scheduler, ticks = Scheduler(generator, plan.concurrency, record, plan.nodes), count(0, SAMPLE_NS)
    sample_ns, under_way = next(ticks), []
    while not isinstance(step := scheduler.poll(model.now), Finished):
        if isinstance(step, Dispatch):
            under_way.append((model.now + 5 * MS, step))
            continue
        model.advance(min([sample_ns, step.until or sample_ns, *[due for due, _ in under_way]]))
        if model.now >= sample_ns:
            sample()
            sample_ns = next(ticks)
        while under_way and under_way[0][0] <= model.now:
            thread, op = under_way.pop(0)[1]
            done = _result(nemesis.invoke(op, model)) if thread == NEMESIS else model.perform(op)
            scheduler.complete(thread, done, model.now)
    sample()
    append_lines(run_dir.server_samples, *samples)
    return analyze(plan, workload, nemesis.requested, recorded, run_dir)


def _result(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("the model never waits")
