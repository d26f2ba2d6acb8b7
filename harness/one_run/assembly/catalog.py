"""Puts a run together: a system, a place for its nodes, a workload and faults.

Each declares what it offers and needs, and `assemble` compares them. Only this module, the store's promises
and the demos import workloads and nemesis."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.dumps.comparison import Comparison
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.model_names import READ_AFTER_WRITE
from stormcellar.harness.cluster.attached.prefixed import CONFINED
from stormcellar.harness.cluster.local.cluster import READY_S, LocalCluster
from stormcellar.harness.cluster.local.kept import KeptProcesses
from stormcellar.harness.core.generators.recorded import decode_invocations
from stormcellar.harness.core.interfaces.cluster import (
    Cancellation,
    ChangesNodes,
    Cluster,
    ClusterError,
    FailsSteps,
    NamesPrograms,
    Partition,
    ReportsSteps,
    StallsDisks,
)
from stormcellar.harness.core.interfaces.commands import DUMPS, METHODS
from stormcellar.harness.core.interfaces.delays import DELAY, LONG_DELAY, TracesCode, may_pause
from stormcellar.harness.core.interfaces.fault import (
    ALWAYS,
    CRASH,
    MAX_SKEW_S,
    FaultSpec,
    HostNeed,
    OwnFault,
    RequestedFault,
)
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.interfaces.store_rules import Replicas, StoreRules, store_rules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.turns import Turn, split_turns
from stormcellar.harness.core.plan.plan import SIMULATED, Plan, PlanError
from stormcellar.harness.core.runner.deaths import NotesCollision
from stormcellar.harness.core.runner.run import Pieces
from stormcellar.harness.core.runner.virtual import FollowsScripts
from stormcellar.harness.core.world.conditions import parse_conditions
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.lookup import REPAIR
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.definitions.database.running_database import program_names
from stormcellar.harness.definitions.database.traits import Adapts, ChecksReplicas, OpensSessions, Simulated
from stormcellar.harness.definitions.journey.declaration import Journey
from stormcellar.harness.definitions.journey.workload import JourneyWorkload
from stormcellar.harness.definitions.scenario.declarations import class_of, is_scenario, marked_methods
from stormcellar.harness.definitions.service.command_line import CommandLine
from stormcellar.harness.definitions.service.description import Service
from stormcellar.harness.hosts.agent.command import PATH as HOSTS_PATH
from stormcellar.harness.one_run.assembly import commands
from stormcellar.harness.one_run.assembly.data_options import apply_data_options
from stormcellar.harness.one_run.assembly.defined_workload import defined_workload
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.assembly.kubernetes import on_kubernetes
from stormcellar.harness.one_run.assembly.own_workload import check_operations, own_workload
from stormcellar.harness.simulator.python_programs import is_python
from stormcellar.nemesis.base import Fault
from stormcellar.nemesis.compose import AMOUNTS, FAULTS, Nemesis, make_faults
from stormcellar.nemesis.files import FilesFault
from stormcellar.nemesis.node_changes import NODE_CHANGES, DataLoss, NodeChange, UpgradeFault
from stormcellar.nemesis.own import fault_of
from stormcellar.nemesis.pods import PodFault
from stormcellar.nemesis.steps import isolates
from stormcellar.nemesis.targets import check_roles
from stormcellar.old_names import keep_attributes
from stormcellar.workloads import by_name
from stormcellar.workloads.by_name import WEAK, WORKLOADS, Expected
from stormcellar.workloads.dumps import DumpsWorkload
from stormcellar.workloads.level_workload import LINEARIZABLE, ReadableWorkload, ReadWriteWorkload
from stormcellar.workloads.quiet_time import EndsQuietly
from stormcellar.workloads.set import FEW_SETS, SetWorkload
from stormcellar.workloads.stream_txn import StreamTxnWorkload
from stormcellar.workloads.transactions import STRICT, within_sessions
from stormcellar.workloads.watch import WatchWorkload
from stormcellar.workloads.with_commands import WithCommands

keep_attributes(__name__)

__all__ = ["AMOUNTS", "CLUSTERS", "FAULTS", "NODE_CHANGES", "WORKLOADS", "Pieces", "assemble"]

LATE_FAULTS: Final = NODE_CHANGES | {PodFault.name: PodFault}
"""Those that are healed after the user's own."""
BUILT_IN_FAULTS: Final = FAULTS | LATE_FAULTS
_RENUMBER: Final = "turns count the lines from 0, so after an edit, renumber or delete the turns"


class ClusterKind(NamedTuple):
    """A kind of cluster. `fits`: whether it can run a system. `run`: its own defaults of options, by
    their names on the command line; they win over those of a system.

    Our guards do not know the clusters by name, so each one has to answer three questions. It `owns_nodes` if
    it makes them from the description, and may therefore choose their number and settings, and damage their
    data. It `shares_data` if a plan's clients reach data that are somebody else's. And it `is_shared` if all
    runs of a plan use the same machines or containers, so that they must take turns."""

    summary: str
    fits: Callable[[Any], bool]
    place: Callable[[Plan, Any, Definition], Cluster]
    owns_nodes: bool
    shares_data: Callable[[Plan], bool]
    is_shared: Callable[[Plan], bool]
    run: Mapping[str, Any] = {}

    def make(
        self, plan: Plan, definition: Definition = NAMES_ONLY, workload: Workload | None = None
    ) -> Cluster:
        """If `workload` has client functions, they replace the system's clients. Raises `PlanError`."""
        return self.cluster_of(self.system_of(plan, definition), plan, definition, workload)

    def system_of(self, plan: Plan, definition: Definition) -> Any:
        """Creates the plan's system. Raises `PlanError` if it cannot run here."""
        system = definition.create_system(plan.system, plan.set)
        if not self.fits(system):
            where = f"--cluster {' or '.join(places_of(system))}, and this is {plan.cluster}"
            raise PlanError(f"--system {plan.system} is only for {where}")
        return system

    def cluster_of(
        self, system: Any, plan: Plan, definition: Definition, workload: Workload | None
    ) -> Cluster:
        if workload is not None and workload.functions is not None:
            if not isinstance(system, Database) or isinstance(system, OpensSessions) or _has_program(system):
                raise PlanError(
                    f"--system {plan.system} has only its own clients; describe yours with Service"
                )
            system.traits = system.traits._replace(functions=workload.functions)
        if isinstance(system, Service):
            definition = _of_service(plan, system, definition)
        if workload is not None and workload.functions is not None:
            _check_names(workload, system, plan)
        if plan.prepared_for:
            plan = replace(plan, faults=tuple(dict.fromkeys((*plan.faults, *plan.prepared_for))))
        if not self.owns_nodes:
            _refuse_server_settings(plan, system)
        if isinstance(system, Adapts):
            system.adapt(plan)
        cluster = self.place(plan, system, definition)
        needed = abilities(built_in_specs(plan))
        if isinstance(cluster, TracesCode):
            cluster.server_code().prepare(TracesCode in needed, definition.code_watch)
        if isinstance(cluster, ReportsSteps):
            are_needed = not needed.isdisjoint({FailsSteps, StallsDisks, TracesCode})
            with_restored_files = workload.parts.files.nodes if isinstance(workload, JourneyWorkload) else ()
            cluster.prepare_steps(are_needed, with_restored_files)
        return cluster


def _refuse_server_settings(plan: Plan, system: object) -> None:
    for name in [setting.partition("=")[0] for setting in plan.set]:
        if name in getattr(system, "server_settings", ()):
            where = "in your Compose file" if plan.compose else "yourself"
            raise PlanError(
                f"--set {name} cannot change the configuration of a server that somebody else runs: leave it "
                f"out, and configure the server {where}"
            )


def _refuse_damage(plan: Plan, nemesis: Nemesis) -> None:
    """Raises `PlanError` for a built-in fault that would cost somebody else's nodes their data or members."""
    own = {fault.name for fault in plan.own_faults}
    for fault in nemesis.faults:
        does_damage = fault.loses_copies or fault.changes_members or isinstance(fault, NodeChange)
        if does_damage and fault.name not in own:
            raise PlanError(
                f"{plan.faults_option}: {fault.name} would damage nodes that the cluster {plan.cluster} does "
                "not own; leave it out"
            )


def _check_names(workload: Workload, system: Database, plan: Plan) -> None:
    """Raises `PlanError` if a scenario asks for a node or a placeholder that the system does not have."""
    nodes = [Node(name, "", 0) for name in plan.nodes]
    try:
        workload.check_names(system.scenario_values(nodes[0], nodes))
    except ValueError as error:
        raise PlanError(str(error)) from None


def _of_service(plan: Plan, service: Service, definition: Definition) -> Definition:
    """Adds the service's directory and its time to start. Raises `PlanError` if the plan does not fit it."""
    if unknown := [name for name in plan.nodes if name not in service.nodes]:
        raise PlanError(f"--nodes has {unknown[0]}, but the service's nodes are {', '.join(service.nodes)}")
    if service.classes and definition.system is None:
        raise PlanError(
            f"--system {plan.system} has classes as nodes, so give it to stormcellar.run or pytest"
        )
    try:
        service.check_clients([class_of(definition.workload), *(definition.operations or {}).values()])
    except ValueError as error:
        raise PlanError(str(error)) from None
    return dataclasses.replace(definition, cwd=service.cwd, ready_s=service.ready_s)


def places_of(system: object) -> tuple[str, ...]:
    """The clusters that can run it."""
    return tuple([name for name, place in CLUSTERS.items() if place.fits(system)])


def has_random_runs(workload: object) -> bool:
    """Whether a seed can choose the operations of a test's workload. Otherwise its aimed tries are the whole
    test, so it is searched in every place, and through its whole plan."""
    return not isinstance(workload, Journey)


def assemble(plan: Plan, definition: Definition = NAMES_ONLY) -> Pieces:
    """Raises `PlanError` for an unknown name, a fault that the cluster does not support, or an operation
    that the system does not have."""
    plan.validate()
    if plan.world and plan.cluster not in (*SIMULATED, "maelstrom"):
        raise PlanError(f"--world is only for --cluster sim and maelstrom, and this is {plan.cluster}")
    place = kind_of(plan)
    system = place.system_of(plan, definition)
    commands.check_plan(plan, system, known_faults(plan.own_faults), place.shares_data(plan))
    if place.shares_data(plan) and (methods := unconfined_methods(plan)):
        raise PlanError(
            f"--workload {plan.workload} calls {' and '.join(methods)}, which would reach data that are not "
            "the run's own; choose another workload, such as set"
        )
    workload, _ = asked_for(plan, definition)
    _refuse_ignored_marks(system, workload)
    _check_behaviours(plan, system, workload)
    apply_data_options(plan, system, workload)
    cluster = place.cluster_of(system, plan, definition, workload)
    nemesis = faults_for(
        plan.fault_specs, plan.nodes, cluster, plan.max_skew_s, plan.own_faults, workload, plan.faults_option
    )
    if not place.owns_nodes:
        _refuse_damage(plan, nemesis)
    try:
        nemesis.check_overlaps(plan.program)
    except ValueError as error:
        raise PlanError(f"--situation is {plan.situation!r}; {error}") from None
    try:
        if isinstance(cluster, NamesPrograms):
            nemesis.check_programs(lambda: cluster.programs)
        else:
            nemesis.check_programs(partial(program_names, system, plan.nodes))
    except ValueError as error:
        raise PlanError(f"{plan.faults_option}: {error}") from None
    if workload.functions is None and Cancellation in abilities(built_in_specs(plan)):
        raise PlanError(
            f"{plan.faults_option}: cancel is for the async methods of a Scenario or of an object inside a "
            "node, and for async client functions; for other clients there is the fault disconnect"
        )
    for fault in nemesis.faults:
        if isinstance(fault, DataLoss):
            _check_rejoining(fault, cluster, plan.faults_option)
    if plan.round and not workload.renews_keys:
        raise PlanError(f"--round: the workload {plan.workload} always uses the same keys, so leave it out")
    if plan.repair == "majority":
        _check_majority(plan, nemesis)
    if ":" in plan.workload or definition.workload is not None:
        check_operations(workload, plan, store_rules_for(plan, "replicas"))
    recorded, turns = None, list[Turn]()
    if plan.schedule and isinstance(workload, DumpsWorkload):
        workload.play_only(commands.read_scripts(plan))
    elif plan.schedule:
        recorded, turns = _recorded(plan, nemesis, workload)
    if turns and not isinstance(cluster, FollowsScripts):
        _check_whole_turns(plan, recorded or (), turns)
    pieces = Pieces(workload, nemesis, cluster, recorded, turns=turns, placement=placement_of(plan))
    if isinstance(system, Database):
        pieces = pieces._replace(notes=system.traits.notes)
    if isinstance(system, ChecksReplicas):
        pieces = pieces._replace(replica_check=system.replica_check)
    if plan.preload_keys:
        pieces = pieces._replace(may_lose_preloaded=may_lose_preloaded(plan))
    if recorded and _has_only_faults(recorded):
        if not has_random_runs(definition.workload):
            raise PlanError(
                f"--schedule: {plan.schedule} has only faults, and a journey has no random operations"
            )
        for fault in nemesis.faults:
            if isinstance(fault, NodeChange):
                recorded = list(map(fault.as_attempt, recorded))
        pieces = pieces._replace(recorded=None, fault_schedule=recorded)
    _check_expected_exits(plan)
    if not isinstance(system, Service):
        return pieces._replace(is_database=is_described_database(system), secret=partial(_secret_of, system))
    if isinstance(cluster, NotesCollision):
        cluster.may_start_again = bool(plan.objects)  # so `stormcellar.run` will report the collision
    supervised = [name for name in system.supervised if name in plan.nodes]
    return pieces._replace(supervised=supervised, awaits_work=_awaits_work(definition, system))


def is_described_database(system: object) -> bool:
    """An application has its own supervisors, and a program for Maelstrom has no disk to start from."""
    return isinstance(system, Database) and not isinstance(system, CommandLine) and not _has_program(system)


def _secret_of(system: object) -> str:
    """A database only has one once its description has used it."""
    return str(vars(system).get("secret", "")) if isinstance(system, Database) else ""


def _check_expected_exits(plan: Plan) -> None:
    known = [ALWAYS, *BUILT_IN_FAULTS, *[own.name for own in plan.own_faults]]
    for text, fault in plan.expected_exits.items():
        if fault not in known:
            raise PlanError(
                f"--system: its expected_exits has {fault!r} for {text!r}; allowed: {', '.join(known)}"
            )


def _has_only_faults(operations: Sequence[Op]) -> bool:
    return all(op.process == NEMESIS for op in operations)


def _refuse_ignored_marks(system: object, workload: Workload) -> None:
    """Raises `PlanError` for a class of the run that has operations or rules, but is no `Scenario`."""
    in_nodes = system.classes.values() if isinstance(system, Service) else ()
    for kind in (type(workload), type(system), getattr(system, "client", None), *in_nodes):
        if not isinstance(kind, type) or is_scenario(kind):
            continue
        try:
            marked = marked_methods(kind)
        except ValueError as error:
            raise PlanError(str(error)) from None
        for name, mark in marked.items():
            raise PlanError(
                f"{kind.__name__}.{name} is marked with @{mark.kind}, but {kind.__name__} is not a Scenario, "
                "so the mark would be ignored; move the method to a subclass of Scenario, or remove the mark"
            )


def _awaits_work(definition: Definition, service: Service) -> bool:
    scenario: Any = definition.workload or service.client_class
    if isinstance(scenario, Journey):
        scenario = scenario.options.rules
    marks = marked_methods(class_of(scenario)).values() if is_scenario(scenario) else ()
    return any(mark.kind == "eventually" for mark in marks)


def _check_rejoining(fault: DataLoss, cluster: Cluster, option: str) -> None:
    """Raises `PlanError` if the fault may strike a node that cannot return. Who has a role only shows during
    the run, which then skips such a node."""
    assert isinstance(cluster, ChangesNodes)
    try:
        unable = cluster.node_changes().unable_to_rejoin()
    except ClusterError as error:
        raise PlanError(f"--system: {error}") from None
    able = [node for node in cluster.nodes if node not in unable]
    for node, why in unable.items():
        if not able or fault.target in ("one", node):
            other = f"name another node, as in {fault.name}:{able[-1]}" if able else "leave the fault out"
            raise PlanError(
                f"{option}: {fault.name} may target {node}, which cannot rejoin, because {why}; {other}, or "
                "describe the steps in a subclass (docs/how-to/systems.md)"
            )


def _check_majority(plan: Plan, nemesis: Nemesis) -> None:
    """Raises `PlanError` if no nodes can stay away at the end."""
    if len(plan.nodes) < 3:
        raise PlanError(f"--repair majority needs at least 3 nodes, and there are {len(plan.nodes)}")
    if not any(fault.takes_away for fault in nemesis.faults):
        raise PlanError("--repair majority needs a fault that takes nodes away, such as partition or kill")
    for fault in nemesis.faults:
        if fault.changes_members or isinstance(fault, NodeChange):
            raise PlanError(f"--repair majority needs members that stay; leave out the fault {fault.name}")


def _recorded(plan: Plan, nemesis: Nemesis, workload: Workload) -> tuple[list[Op], list[Turn]]:
    """Raises `PlanError` for a file without operations, or with an operation or a fault that the run does
    not have."""
    try:
        lines, turns = split_turns(Path(plan.schedule).read_bytes())
        operations = decode_invocations(lines, plan.concurrency)
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or error
        raise PlanError(f"--schedule: {plan.schedule} cannot be read: {why}") from None
    if not operations or (turns and _has_only_faults(operations)):
        raise PlanError(
            f"--schedule: {plan.schedule} has no operations, so it would test nothing; "
            "copy it again from the shrunk run"
        )
    known = frozenset[str]().union(*(fault.operations for fault in nemesis.requested))
    for op in operations:
        if op.process == NEMESIS and op.f not in known:
            raise PlanError(f"--schedule: {plan.schedule} has the fault {op.f}, which --faults must name")
        is_operation = op.process != NEMESIS and op.key is not None
        if is_operation and workload.declared_operations and op.f not in workload.declared_operations:
            raise PlanError(f"--schedule: {plan.schedule} has the operation {op.f}, which the scenario lacks")
    if unknown := {turn.operation for turn in turns} - {None, *(op.index for op in operations)}:
        raise PlanError(
            f"--schedule: {plan.schedule} has a turn of operation {unknown.pop()}, which it lacks; "
            + _RENUMBER
        )
    return operations, turns


def _check_whole_turns(plan: Plan, operations: Sequence[Op], turns: Sequence[Turn]) -> None:
    """For a cluster that does not see the steps inside of its operations. Raises `PlanError`."""
    if plan.cluster in SIMULATED or not all(turn.is_of_whole_operation for turn in turns):
        raise PlanError(
            f"--schedule: {plan.schedule} orders single statements, which --cluster {plan.cluster} cannot "
            "do; run it in the simulator"
        )
    if missing := {op.index for op in operations} - {turn.operation for turn in turns}:
        raise PlanError(
            f"--schedule: {plan.schedule} has turns, but none for operation {min(missing)}; {_RENUMBER}"
        )


def cluster_for(plan: Plan, definition: Definition = NAMES_ONLY, workload: Workload | None = None) -> Cluster:
    """Raises `PlanError` for an unknown name, or a system that cannot run there."""
    return kind_of(plan).make(plan, definition, workload)


def kind_of(plan: Plan) -> ClusterKind:
    """Raises `PlanError` for an unknown cluster."""
    if plan.cluster not in CLUSTERS:
        raise PlanError(f"--cluster is {plan.cluster!r}; allowed: {', '.join(CLUSTERS)}")
    return CLUSTERS[plan.cluster]


def _check_behaviours(plan: Plan, system: object, workload: Workload) -> None:
    """Raises `PlanError` for one that would make no difference."""
    declared = behaviours_of(system)
    for name, behaviour in declared.items():
        for named in behaviour.workloads:
            if named not in WORKLOADS and ":" not in named:
                raise PlanError(
                    f"--system: its behaviour {name} is for the unknown workload {named!r}; "
                    f"allowed: a name from `harness list workloads`, or MODULE:CLASS"
                )
    for name in plan.behaviours:
        if name not in declared:
            raise PlanError(f"--behaviours has {name!r}; allowed: {', '.join([*declared, 'none'])}")
        if workload.functions is not None:
            raise PlanError("--behaviours is for the system's own client, which this test does not use")
        if not declared[name].is_for(plan.workload):
            workloads = " or ".join(declared[name].workloads)
            raise PlanError(
                f"--behaviours: {name} makes no difference to the workload {plan.workload}; "
                f"use --workload {workloads}"
            )


def asked_for(plan: Plan, definition: Definition = NAMES_ONLY) -> tuple[Workload, tuple[RequestedFault, ...]]:
    """The parts of the plan that the analysis of its history needs. Raises as `assemble`."""
    plan.validate()
    nemesis = faults_for(plan.fault_specs, plan.nodes, own=plan.own_faults, option=plan.faults_option)
    changing = [fault.name for fault in nemesis.faults if fault.changes_members]
    if changing and "members" not in plan.offers:
        raise PlanError(
            f"{plan.faults_option}: {changing[0]} is for systems whose members the harness can change; "
            "a described database has the faults wipe and replace"
        )
    workload = defined_workload(plan, definition, workload_of) if definition.given else workload_of(plan)
    if plan.objects or plan.demo or ":" in plan.workload:  # they may have chosen other keys and operations
        workload.renews_keys = False
    if definition.workload is not None or plan.demo or ":" in plan.workload:  # it may do anything at its end
        workload.reads_between_faults = False
    if plan.namespaces and plan.workload != DUMPS:
        if not workload.renews_keys:
            raise PlanError(
                f"--namespaces: commands cannot run beside the workload {plan.workload}; leave it out"
            )
        workload = WithCommands(workload, dumps_workload(plan))
    workload.behaviours, workload.run_seed = plan.behaviours, plan.seed
    return workload, nemesis.requested


def store_rules_for(plan: Plan, offer: str) -> StoreRules | None:
    """None unless the plan's system has this offer. The rules come from the bundled store's own description,
    because a recorded run is analyzed from its plan alone, and the user's subclass may be gone by then."""
    return store_rules() if offer in plan.offers else None


def placement_of(plan: Plan) -> Replicas | None:
    """Where the keys are when the run begins, if that is known."""
    rules = store_rules_for(plan, "replicas")
    return None if rules is None else rules.placement(plan)


def workload_of(plan: Plan) -> Workload:
    """Raises `PlanError`."""
    if ":" in plan.workload:
        return own_workload(plan)
    rules = store_rules_for(plan, "quorums")
    operations = rules.operations_at(plan.level) if rules else plan.operations
    if rules and DUMPS in plan.offers:
        operations = (*operations, *METHODS)
    try:
        workload = by_name.make(plan.workload, operations, _expected(plan), plan.system)
    except ValueError as error:
        raise PlanError(f"--workload: {error}") from None
    if isinstance(workload, DumpsWorkload):
        return dumps_workload(plan)
    workload.level, workload.round = plan.levels[0], plan.round
    if isinstance(workload, WatchWorkload):  # it waits for the open watches, and then for new ones
        workload.silence_s, workload.final_s = plan.recovery_limit_s, 2 * plan.recovery_limit_s
        workload.ends_at_violation = not plan.accept
    if isinstance(workload, SetWorkload) and COPIES in plan.offers and not plan.objects:
        workload.compares_copies = True
        if _is_brief_round(plan):
            workload.sets = FEW_SETS
    if isinstance(workload, ReadableWorkload) and not isinstance(workload, EndsQuietly):
        workload.wait_for_replicas(plan.recovery_limit_s)
    if isinstance(workload, ReadWriteWorkload):
        known = known_faults(plan.own_faults)
        asked = [known[spec.name] for spec in plan.fault_specs if spec.name in known]
        workload.has_fresh_keys = any(fault.needs_fresh_keys for fault in asked)
    if isinstance(workload, StreamTxnWorkload) and plan.recovery_limit_s:
        workload.final_s = plan.recovery_limit_s
    return workload


def _is_brief_round(plan: Plan) -> bool:
    """Whether it only lasts as long as its events need. Before files are damaged, they are filled."""
    names = {spec.name for spec in plan.fault_specs}
    is_staged = bool(plan.situation and names) and "files" not in names
    return is_staged and max(plan.time_limit_s, plan.fault_interval_s) < 1


def dumps_workload(plan: Plan) -> DumpsWorkload:
    workload = DumpsWorkload(
        plan.namespaces, plan.writers, comparison_of(plan), plan.recovery_limit_s, plan.seed
    )
    workload.level, workload.round = plan.levels[0], plan.round
    return workload


def comparison_of(plan: Plan) -> Comparison:
    """An exemption for `kill` also holds after any other fault that crashes a node. A failpoint may do so
    until its end, and so in a namespace that is younger than its injection. A long hold counts as a pause."""
    faults_of: dict[str, set[str]] = {CRASH: {"kill"}}
    for name, fault in known_faults(plan.own_faults).items():
        for form, kind in fault.kinds.items():
            may_crash = fault.crashes or kind.exits or (name, form) == ("restart", "storm")
            faults_of.setdefault(kind.f, set()).update([name, "kill"] if may_crash else [name])
        if name in STEP_FAULTS and fault is FAULTS[name]:
            faults_of[fault.end] = {name, "kill"}
        for spec in built_in_specs(plan):
            if spec.name == name and may_pause(spec):
                for f in [LONG_DELAY] if name == DELAY else [name, fault.end]:
                    faults_of.setdefault(f, {name}).add("pause")
    return Comparison(plan.may_differ, faults_of, set(plan.levels).isdisjoint(plan.may_lose))


def has_only_commands(operations: Sequence[str]) -> bool:
    """Whether `dumps` is the only workload for a client with these operations."""
    return [name for name in WORKLOADS if can_play(name, operations)] == [DUMPS]


def can_play(workload: str, operations: Sequence[str]) -> bool:
    return any(set(way) <= set(operations) for way in WORKLOADS[workload].ways)


def unconfined_methods(plan: Plan) -> list[str]:
    """The client's methods that a built-in workload calls, and that a prefix cannot keep away from other
    people's data, such as `compact`."""
    ways = WORKLOADS[plan.workload].ways if plan.workload in WORKLOADS else ()
    way = next((way for way in ways if set(way) <= set(plan.operations)), ())
    return [method for method in way if method not in CONFINED]


def may_lose_preloaded(plan: Plan) -> bool:
    """Whether the system may lose a preloaded key under the plan's faults."""
    if "quorums" in plan.offers:
        return not _expected(replace(plan, level="quorum")).keeps
    return not _expected(replace(plan, level=plan.levels[0])).keeps_writes


def _expected(plan: Plan) -> Expected:
    faults = _declared(built_in_specs(plan))
    if rules := store_rules_for(plan, "quorums"):
        return rules.expected(plan, faults)
    destroys = any(fault.loses_copies for fault in _declared(_beyond_promises(plan)))
    promised = {plan.promises[level] for level in plan.levels}
    strict = promised == {LINEARIZABLE}
    weaker = by_name.FRESH if promised <= {LINEARIZABLE, READ_AFTER_WRITE} else WEAK
    may_lose = not set(plan.levels).isdisjoint(plan.may_lose)
    isolation = plan.transactions or STRICT
    return Expected(
        LINEARIZABLE if strict else weaker,
        3,
        plan.analysis_limit_s,
        isolation if strict else within_sessions(isolation),
        keeps=not (destroys or may_lose),
        keeps_writes=not may_lose and (strict or not destroys),
        quorums=False,
        quiet_s=plan.quiet_time_s,
    )


def _beyond_promises(plan: Plan) -> list[FaultSpec]:
    """The plan's faults, without damage to one node's files that the system promises to survive."""
    unpromised = {FaultSpec.parse(form).name for form in plan.unpromised}
    if REPAIR not in plan.offers or FilesFault.name in unpromised:
        return built_in_specs(plan)
    one_node = (None, "one", "primary", "replica", *plan.nodes)
    return [
        spec for spec in built_in_specs(plan) if spec.name != FilesFault.name or spec.target not in one_node
    ]


def faults_for(
    specs: Sequence[FaultSpec],
    nodes: Sequence[str],
    cluster: Cluster | None = None,
    max_skew_s: float = MAX_SKEW_S,
    own: Sequence[OwnFault] = (),
    workload: Workload | None = None,
    option: str = "--faults",
) -> Nemesis:
    """Raises `PlanError` for an unknown fault, or one that the cluster, if given, does not support. A plan
    does not list the fakes, so without a cluster any unknown target may be one."""
    embedded = getattr(cluster, "embedded", ())
    for spec in specs:
        if set(embedded) & set((spec.target or spec.kind or "").split("+")):
            raise PlanError(f"{option}: {spec} cannot target a database that runs inside your programs")
    nodes = [name for name in nodes if name not in embedded]
    named = [name for spec in specs for name in (spec.target or "").split("+") if name and name not in nodes]
    fakes = named if cluster is None else getattr(cluster, "fakes", ())
    try:
        _check_operations_differ(specs, own)
        known = known_faults(own, workload)
        nemesis = Nemesis(make_faults(specs, nodes, max_skew_s, fakes, known))
        if cluster is None:
            return nemesis
        for fault in nemesis.faults:
            if why := fault.why_unsupported(cluster):
                raise ValueError(f"the fault {fault.name} does not work here (cluster {cluster.name}): {why}")
            if not fault.supported(cluster):
                able = ", ".join(name for name, kind in FAULTS.items() if kind.supported(cluster))
                raise ValueError(
                    f"cluster {cluster.name} does not support the fault {fault.name}; it supports {able}"
                )
            check_roles(fault.name, fault.roles, cluster)
            fault.adapt(cluster)
    except ValueError as error:
        raise PlanError(f"{option}: {error}") from None
    return nemesis


def known_faults(own: Sequence[OwnFault], workload: Workload | None = None) -> dict[str, type[Fault]]:
    """All faults of a run with these own ones, in the order of their healing."""
    declared = {each.name: fault_of(each, workload) for each in own}
    return FAULTS | declared | {name: fault for name, fault in LATE_FAULTS.items() if name not in declared}


def own_faults(system: object, workload: object) -> tuple[OwnFault, ...]:
    """The faults that a system and a scenario declare. Raises `PlanError`."""
    in_nodes = system.classes.values() if isinstance(system, Service) else ()
    owners = [type(system)] if isinstance(system, Database) else []
    owners += [class_of(workload)] if is_scenario(workload) else []
    taken: set[str] = set()
    found = []
    for kind in map(class_of, (system, workload, getattr(system, "client", None), *in_nodes)):
        try:
            declared = declared_faults(kind, is_scenario(kind))
        except ValueError as error:
            raise PlanError(str(error)) from None
        for own in declared:
            marked = f"{kind.__name__}.{own.method} is marked with @fault"
            if kind not in owners:
                raise PlanError(f"{marked}; move it to the Database, or to a Scenario outside of the nodes")
            names = {own.name, own.injection, own.healing}
            if shared := sorted(names & taken):
                raise PlanError(
                    f"{marked}, but another of your faults uses the name {shared[0]}; rename the method"
                )
            taken |= names
            found.append(own)
    return tuple(found)


def displaced(own: Sequence[OwnFault]) -> dict[str, OwnFault]:
    """The built-in faults that cannot be in a run with one of the user's, because that has their name or the
    name of one of their operations. The user's name always wins, so that a new fault breaks no description.
    Defaults and searches leave these out."""
    return {
        name: each
        for name, fault in BUILT_IN_FAULTS.items()
        for each in own
        if each.name == name or not _operations_of(fault).isdisjoint((each.injection, each.healing))
    }


def _operations_of(fault: type[Fault]) -> set[str]:
    return {fault.end, *fault.preparations, *[kind.f for kind in fault.kinds.values()]}


def _check_operations_differ(specs: Sequence[FaultSpec], own: Sequence[OwnFault]) -> None:
    """Raises ValueError if a history could not tell a built-in fault from one of the user's."""
    asked = {spec.name for spec in specs}
    built_in = asked - {each.name for each in own}
    for name, rival in displaced([each for each in own if each.name in asked]).items():
        if name in built_in:
            raise ValueError(
                f"your fault {rival.name} has the name of an operation of the fault {name}; leave out one of "
                f"them, or rename the method {rival.method}"
            )


def built_in_specs(plan: Plan) -> list[FaultSpec]:
    """The plan's faults, apart from those whose names belong to the user's own."""
    own = {fault.name for fault in plan.own_faults}
    return [spec for spec in plan.fault_specs if spec.name not in own]


def host_needs(specs: Iterable[FaultSpec]) -> frozenset[HostNeed]:
    """The features of hosts that these faults need."""
    known = [spec for spec in specs if spec.name in FAULTS]  # `faults_for` refuses the others
    return frozenset[HostNeed]().union(*(FAULTS[spec.name].needs_of(spec) for spec in known))


def spares(specs: Iterable[FaultSpec]) -> int:
    """The number of nodes that these faults need besides the first members."""
    return sum(fault.changes_members for fault in _declared(specs))


def irreversible_faults(plan: Plan) -> list[str]:
    """The plan's faults after whose healing the cluster has other members, releases or files."""
    asked = [BUILT_IN_FAULTS[spec.name] for spec in built_in_specs(plan) if spec.name in BUILT_IN_FAULTS]
    return [fault.name for fault in asked if fault.changes_members or fault in (UpgradeFault, FilesFault)]


def _declared(specs: Iterable[FaultSpec]) -> list[type[Fault]]:
    return [FAULTS[name] for name in dict.fromkeys(spec.name for spec in specs) if name in FAULTS]


# Places ----------------------------------------------------------------------------------------------


def _simulated(plan: Plan, system: Any, definition: Definition) -> Cluster:
    if isinstance(system, Simulated):
        if plan.clients:
            raise PlanError("--clients is not for the simulated store, whose nodes all have clients")
        _refuse_lag(plan)
        return system.simulated(spares(built_in_specs(plan)))
    from stormcellar.harness.simulator.programs.kept import KeptCluster  # few runs need it

    ready_s, conditions = definition.ready_s or READY_S, parse_conditions(plan.world)
    cluster = KeptCluster(system, plan.nodes, plan.seed, ready_s, definition.cwd, conditions, plan.clients)
    cluster.abilities = abilities(built_in_specs(plan))
    cluster.objects = [
        getattr(definition.workload, "function", definition.workload),
        *(system.classes.values() if isinstance(system, Service) else ()),
    ]
    return cluster


def _refuse_lag(plan: Plan) -> None:
    if parse_conditions(plan.world).lag:
        raise PlanError("--world lag is only for your own Python programs; use latency or jitter instead")
    if parse_conditions(plan.world).preemption == "off":
        raise PlanError("--world preemption is only for your own Python programs, so leave it out")


def _local(plan: Plan, system: Database, definition: Definition) -> Cluster:
    cluster = (KeptProcesses if isinstance(definition.workload, Journey) else LocalCluster)(
        system,
        plan.nodes,
        spares(built_in_specs(plan)),
        definition.ready_s or READY_S,
        definition.cwd,
        plan.clients,
    )
    cluster.traces_all_calls = HostNeed.ALL_CALLS in host_needs(built_in_specs(plan))
    if not plan.demo:  # which has faults of its own
        cluster.abilities = abilities(built_in_specs(plan))
        if any(map(isolates, built_in_specs(plan))):
            cluster.abilities |= {Partition}
    return cluster


def abilities(specs: Iterable[FaultSpec]) -> frozenset[type]:
    """The protocols that these faults need of a cluster."""
    return frozenset(ability for fault in _declared(specs) for ability in fault.abilities)


def _of_maelstrom(plan: Plan, system: Any, definition: Definition) -> Cluster:
    from stormcellar.harness.simulator.maelstrom.cluster import MaelstromCluster  # few runs need it

    latency_ms, topology = system.latency, system.topology
    _refuse_lag(plan)
    conditions = parse_conditions(plan.world)
    return MaelstromCluster(plan.nodes, plan.bin, plan.workload, plan.seed, latency_ms, topology, conditions)


def _on_hosts(plan: Plan, system: Any, definition: Definition) -> Cluster:
    # Imported here, as they bring SSH with them, which takes a while to import.
    from stormcellar.harness.cluster.hosts.cluster import on_hosts
    from stormcellar.harness.definitions.database import loader

    # The hosts of a lab share this machine's files, so they find the same programs as the user does.
    path = os.pathsep.join([*os.get_exec_path(), HOSTS_PATH]) if plan.cluster == "netns" else ""
    hosted = loader.on_hosts(plan.system, system, path)
    plan = replace(plan, lab=plan.lab or definition.lab)
    return on_hosts(plan, hosted, spares(built_in_specs(plan)), host_needs(built_in_specs(plan)))


def _in_containers(plan: Plan, system: Database, definition: Definition) -> Cluster:
    from stormcellar.harness.cluster.containers.cluster import ContainerCluster  # few runs need it
    from stormcellar.harness.cluster.containers.options import ComposeOptions

    nodes = definition.containers or dict(zip(plan.nodes, plan.services or plan.nodes, strict=True))
    place = ComposeOptions.of_plan(plan) if plan.compose else None
    cluster = ContainerCluster(system, nodes, place, plan.clients, definition.ready_s or READY_S)
    cluster.needs = host_needs(built_in_specs(plan))
    return cluster


def _under_systemd(plan: Plan, system: Database, definition: Definition) -> Cluster:
    from stormcellar.harness.cluster.systemd.cluster import under_systemd  # it brings SSH with it

    return under_systemd(plan, system)


def _can_be_attached(system: Any) -> bool:
    """Whether its clients can use nodes that somebody else has started."""
    return isinstance(system, Database) and not isinstance(system, OpensSessions | CommandLine)


def _has_commands(system: Any) -> bool:
    """Whether the harness can start its nodes."""
    is_only_client = isinstance(system, Database) and type(system).commands is Database.commands
    return not is_only_client and not _has_program(system)


def _is_for_hosts(system: Any) -> bool:
    """Command lines with placeholders name this machine's programs and files."""
    return _has_commands(system) and not isinstance(system, CommandLine)


def _has_program(system: Any) -> bool:
    return isinstance(system, Database) and "program" in system.traits.offers


def never(plan: Plan) -> bool:
    return False


def always(plan: Plan) -> bool:
    return True


def _has_users_containers(plan: Plan) -> bool:
    """A project that is `auto` becomes private for anything that must not reach the user's data."""
    return plan.project == "running" or "containers" in plan.objects


CLUSTERS: Final[dict[str, ClusterKind]] = {
    "sim": ClusterKind(
        "nodes, network, disks and clocks simulated in virtual time; one seed, one history",
        lambda system: isinstance(system, Simulated | CommandLine) or is_python(system),
        _simulated,
        owns_nodes=True,
        shares_data=never,
        is_shared=never,
    ),
    "local": ClusterKind(
        "real node processes on loopback with data on disk; needs no root",
        lambda system: isinstance(system, Database) and _has_commands(system),
        _local,
        owns_nodes=True,
        shares_data=never,
        is_shared=never,
    ),
    "netns": ClusterKind(
        "hosts in network namespaces of this machine, reached by SSH (Linux, root)",
        _is_for_hosts,
        _on_hosts,
        owns_nodes=True,
        shares_data=never,
        is_shared=lambda plan: bool(plan.lab),
    ),
    "vagrant": ClusterKind(
        "virtual machines with kernels and clocks of their own, emulated if need be (Debian, root)",
        _is_for_hosts,
        _on_hosts,
        owns_nodes=True,
        shares_data=never,
        is_shared=always,
        run={"nodes": 3, "rate": 10, "concurrency": 6, "op-timeout": 5, "fault-interval": 15},
    ),
    "ssh": ClusterKind(
        "any hosts that are reached by SSH, named in a file",
        _is_for_hosts,
        _on_hosts,
        owns_nodes=True,
        shares_data=never,
        is_shared=always,
    ),
    "containers": ClusterKind(
        "the containers of a Compose project, with Docker or Podman",
        _can_be_attached,
        _in_containers,
        owns_nodes=False,
        shares_data=lambda plan: _has_users_containers(plan) or bool(plan.share),
        is_shared=_has_users_containers,
    ),
    "systemd": ClusterKind(
        "servers that systemd already runs on hosts, which are reached by SSH; only for harness drill",
        _can_be_attached,
        _under_systemd,
        owns_nodes=False,
        shares_data=always,
        is_shared=always,
    ),
    "kubernetes": ClusterKind(
        "pods that already run on Kubernetes",
        _can_be_attached,
        on_kubernetes,
        owns_nodes=False,
        shares_data=always,
        is_shared=always,
        run={"faults": "pod:delete", "rate": 50, "op-timeout": 5},
    ),
    "maelstrom": ClusterKind(
        "programs that speak Maelstrom's protocol, on a simulated network",
        _has_program,
        _of_maelstrom,
        owns_nodes=True,
        shares_data=never,
        is_shared=never,
    ),
}
