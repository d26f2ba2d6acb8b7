"""Chooses the cluster for a search of real servers, and finds out which faults it lacks.

What a cluster can inject depends on its kernel, its tools and even the server's language. So the search does
not guess, but sets the system up once with everything that its faults need.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from shutil import rmtree
from typing import Any, Final

import trio
from msgspec.structs import replace

from stormcellar.errors import Failed
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, Confirming, Unavailable
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import FaultSpec, HostNeed
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.plan.plan import Plan, PlanError, node_names
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.run import until_abandoned
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.assembly.survival import promised_changes
from stormcellar.harness.search.fuzz.server_space import MENU, ServerSpace
from stormcellar.harness.search.fuzz.space import Space

START_TRIES: Final = 2

Lacking = dict[str, str]
"""The reason for each fault that a search leaves out."""


def choose_cluster(given: Mapping[str, Any], prefers_sim: bool = True) -> str:
    """The cluster for a search with these options. Unless they or the description name one, what the
    simulator can run stays there if the caller `prefers_sim`. Raises `PlanError`."""
    usual = complete(given, ())
    if "cluster" in given or usual.cluster == "maelstrom" or not catalog.kind_of(usual).owns_nodes:
        return usual.cluster
    if usual.lab:
        return "netns"
    system = Definition().create_system(usual.system, usual.set)
    if isinstance(system, Database) and "cluster" in system.run:
        return usual.cluster
    places = catalog.places_of(system)
    asked = usual if "faults" in given else replace(usual, faults=())
    if prefers_sim and "sim" in places and not _needs_real_nodes(asked):
        return "sim"
    if usual.cluster != "local" or usual.clients or "netns" not in places:
        return usual.cluster
    return "local" if why_no_namespaces() or not _has_faults(given, "netns") else "netns"


def _needs_real_nodes(plan: Plan) -> bool:
    own = {fault.name: fault.controls_nodes for fault in plan.own_faults}
    return plan.workload == DUMPS or any(
        own.get(spec.name, spec.name in catalog.NODE_CHANGES) for spec in plan.fault_specs
    )


def only_on_real_nodes(space: Space) -> Lacking:
    """The faults that a search in the simulator leaves out, although the description asks for them."""
    if "faults" in space.given:
        return {}
    own = space.usual.own_faults
    forms = promised_changes(space.system, own)
    forms += [fault.name for fault in own if fault.controls_nodes and not fault.only_if_asked]
    return dict.fromkeys(forms, "the simulator cannot inject them, so also search with --cluster local")


def why_no_namespaces() -> str:
    """What this machine lacks for the cluster `netns`, with the remedy. It is empty if nothing."""
    from stormcellar.harness.cluster.doctor.local_machine import missing_for  # SSH takes a while to import

    return next((f"{row.detail} ({row.remedy})" for row in missing_for("netns")), "")


def _has_faults(given: Mapping[str, Any], cluster: str) -> bool:
    plan = complete({"faults": (), **given, "cluster": cluster}, ())
    try:
        catalog.faults_for(plan.fault_specs, plan.nodes, catalog.cluster_for(plan), own=plan.own_faults)
    except PlanError:
        return False
    return True


def is_shared(plan: Plan) -> bool:
    """Whether all runs use the same hosts or containers, so that they must take turns."""
    return catalog.kind_of(plan).is_shared(plan)


@contextmanager
def with_machines(space: ServerSpace, logs: Path) -> Iterator[Definition]:
    """Starts virtual machines once for all runs, because that takes minutes. Raises `ClusterError`."""
    usual = space.usual
    if usual.cluster != "vagrant" or usual.lab or usual.nodes != node_names(len(usual.nodes)):
        yield space.definition
        return
    from stormcellar.harness.cluster.hosts.host_providers import OwnLab  # SSH takes a while to import

    machines = OwnLab(usual.cluster)
    machines.logs = logs
    try:
        machines.hosts(node_names(max(space.node_counts)), 0)
        yield dataclasses.replace(space.definition, lab=machines.lab)
    finally:
        machines.leave()


def left_out(space: ServerSpace) -> Lacking:
    """The faults that are known to be missing without a set-up."""
    cluster, lacking = catalog.cluster_for(space.usual, space.definition), {}
    unsupported = f"the cluster {cluster.name} cannot inject them"
    if cluster.name == "local" and (why := why_no_namespaces()):
        unsupported += f", and netns is not available: {why}"
    displaced = catalog.displaced(space.usual.own_faults)
    for form in [form for form in MENU if form not in space.menu or form not in displaced]:
        if rival := displaced.get(FaultSpec.parse(form).name):
            lacking[form] = f"your own fault {rival.name} uses one of their names"
        elif not catalog.FAULTS[FaultSpec.parse(form).name].supported(cluster):
            lacking[form] = unsupported
        elif not space.survives(form):
            lacking[form] = "the description does not promise to survive them (see its attribute survives)"
        elif form not in space.menu:
            lacking[form] = "they need several nodes"
    lacking |= {name: unsupported for name in STEP_FAULTS if not catalog.FAULTS[name].supported(cluster)}
    for form in space.promised_changes:
        if why := catalog.NODE_CHANGES[FaultSpec.parse(form).name].why_unsupported(space.largest_cluster):
            lacking[form] = why
        elif form not in space.menu:
            lacking[form] = "they need at least three nodes"
    return lacking


def lacking_faults(lacking: Mapping[str, str]) -> list[str]:
    """A sentence for each reason."""
    by_reason: dict[str, list[str]] = {}
    for fault, reason in lacking.items():
        by_reason.setdefault(reason, []).append(fault)
    return [f"without {', '.join(faults)}: {reason}" for reason, faults in by_reason.items()]


def survey(usual: Plan, faults: Sequence[str], definition: Definition, folder: Path) -> Lacking:
    """Sets the system up, and returns those of the `faults` whose needs the cluster does not meet. Raises
    `Failed` if the system does not even start without faults. Its logs are then in `folder`."""
    set_up = partial(_set_up, usual, definition, folder)
    unmet: dict[HostNeed, str] = {}

    def remaining() -> list[str]:
        return [form for form in faults if unmet.keys().isdisjoint(_needs(form))]

    while isinstance(error := set_up(remaining()), Unavailable) and error.needs.keys() - unmet.keys():
        unmet |= error.needs
        if HostNeed.BREAKPOINTS in error.needs:  # which only shows once all else has worked
            error = None
            break
    if error is not None:  # the cluster has not said which need is the reason, if any is
        if error := _starts(set_up, ()):
            raise Failed(f"{usual.system} does not start: {error}; its logs are in {folder}")
        for need in sorted(frozenset[HostNeed]().union(*map(_needs, remaining())), key=str):
            needing = [form for form in remaining() if need in _needs(form)]
            if needing and (error := _starts(set_up, [min(needing, key=lambda form: len(_needs(form)))])):
                unmet[need] = str(error)
    rmtree(folder, ignore_errors=True)
    missing = [form for form in faults if form not in remaining()]
    return {form: next(why for need, why in unmet.items() if need in _needs(form)) for form in missing}


def _starts(set_up: partial[ClusterError | None], faults: Sequence[str]) -> ClusterError | None:
    """Returns the last error if the system does not start in a few tries."""
    for _ in range(START_TRIES):
        if (error := set_up(faults)) is None:
            break
    return error


def _needs(form: str) -> frozenset[HostNeed]:
    return catalog.host_needs([FaultSpec.parse(form)])


def _set_up(usual: Plan, definition: Definition, folder: Path, faults: Sequence[str]) -> ClusterError | None:
    """Starts and stops the cluster of a run with these faults, and returns the error if that fails."""
    rmtree(folder, ignore_errors=True)
    RunDir(folder).nodes.mkdir(parents=True)
    cluster = catalog.cluster_for(replace(usual, faults=tuple(faults)), definition)
    if isinstance(cluster, Confirming):
        cluster.confirm()
    error = trio.run(_start_and_stop, cluster, folder)
    abandonment.check()
    if error is not None:
        error.args = Masking(usual.set).within(error.args)
    return error


async def _start_and_stop(cluster: Cluster, folder: Path) -> ClusterError | None:
    failure = None
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(until_abandoned, nursery.cancel_scope)
            try:
                await cluster.setup(folder)
            except ClusterError as error:
                failure = error
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await cluster.teardown()
    return failure
