"""Decides which containers a run tests: those that the user has started, or a private copy of the project.

Nothing here changes anything in the engine, so a run that is refused here leaves no trace.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from secrets import token_hex
from typing import Final

from stormcellar.harness.cluster.attached import network
from stormcellar.harness.cluster.containers.compose import Compose
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.helper import RUN
from stormcellar.harness.cluster.containers.model import Model, service_of
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.project import new_name
from stormcellar.harness.cluster.containers.running_project import check_unchanged, running_project
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed
from stormcellar.harness.core.interfaces.fault import HostNeed

NEED_PRIVATE: Final = frozenset({HostNeed.OWN_CLOCK, HostNeed.OWN_DISK})

Wanted = Mapping[str, str]
"""The services, replicas or ids of each node, joined by `+`."""


@dataclass(frozen=True, slots=True)
class Running:
    """Containers of the user. `name` is that of their project, or of the run if they have none."""

    name: str
    containers: Sequence[Container]
    notes: Sequence[str] = ()
    warning: str = ""
    """What the user must be told before the run, if they have not named the containers themselves."""


@dataclass(frozen=True, slots=True)
class Private:
    """A project of which the run starts a copy. `services` are those of each node."""

    compose: Compose
    model: Model
    services: Mapping[str, Sequence[str]]
    notes: Sequence[str] = ()


async def by_ids(engine: Engine, wanted: Wanted, needs: Collection[HostNeed]) -> Running:
    """Containers that the user names, such as those of testcontainers. Raises `ClusterError`."""
    if not NEED_PRIVATE.isdisjoint(needs):
        raise ClusterError("clock and disk faults need a Compose project that the run starts")
    found = await engine.inspect(_names(wanted))
    if idle := _not_running(wanted, found):
        choose(wanted, found)
        raise ClusterError(f"the containers of {listed(idle)} do not run: start them first")
    name = next((container.project for container in found), "") or f"containers-{token_hex(4)}"
    await _check_unused(engine, name)
    return Running(name, found)


async def of_project(
    engine: Engine, options: ComposeOptions, wanted: Wanted, needs: Collection[HostNeed]
) -> Running | Private:
    """Raises `ClusterError`."""
    files = options.files()
    compose = await Compose.find(engine, files, options.enabled_profiles(files[0].parent))
    enabled, compose = compose.profiles, compose.with_profiles_of(_names(wanted))
    notes = [
        f"the profile {name} is enabled, because a node needs it" for name in compose.profiles[len(enabled) :]
    ]
    if len(files) > len(options.paths):
        notes.append(f"the project's files are {listed([file.name for file in files])}, as for `compose up`")
    found = [] if options.project == "private" else await running_project(engine, files[0])
    if not found:
        if options.project == "running":
            raise ClusterError(
                f"--project running: no project runs from {files[0]}; start it with `compose up`"
            )
        return await _private(compose, options, wanted, notes)
    name = found[0].project
    await _check_unused(engine, name)
    if idle := _not_running(wanted, found):
        obstacle = f"does not run {listed(idle)}"
    elif not NEED_PRIVATE.isdisjoint(needs):
        obstacle = "cannot have clock or disk faults"
    elif options.share:
        raise ClusterError(
            f"--share is only for a private copy, but {name} is running: add --project private"
        )
    else:
        await check_unchanged(replace(compose, name=name), found)
        return Running(name, found, notes, _warning(name, wanted))
    if options.project == "running":
        raise ClusterError(f"your running project {name} {obstacle}: test a copy with --project private")
    notes.append(
        f"your running project {name} {obstacle}, so the run tests a private copy and leaves it alone"
    )
    return await _private(compose, options, wanted, notes)


def choose(wanted: Wanted, found: Sequence[Container]) -> dict[str, tuple[str, ...]]:
    """The ids of each node's containers. Raises `ClusterError` for a name that no container has."""

    def one(name: str) -> str:
        if len(named := _named(name, found)) == 1:
            return named[0].id
        if named:
            raise ClusterError(f"{name} has {len(named)} containers: choose {name}.1, {name}.2, ...")
        services = listed(sorted({container.service for container in found if container.service}))
        raise ClusterError(f"there is no container of {name!r}; there are {services}")

    return {node: tuple(map(one, names.split("+"))) for node, names in wanted.items()}


def check_networks(owners: Mapping[str, Sequence[tuple[str, str]]], needs: Collection[HostNeed]) -> None:
    """Raises `ClusterError` if the faults of a node's network could strike anything else. `owners` has, for
    each container of a node, the name and the `network_mode` of the container whose network it uses."""
    users: dict[str, str] = {}
    for node, owner, mode in [(node, *pair) for node, pairs in owners.items() for pair in pairs]:
        if mode == "host" or mode.startswith(("container:", "ns:")):
            whose = "this machine's own network" if mode == "host" else "a network outside the project"
            raise ClusterError(
                f"{node} has network_mode: {mode}, so its faults would affect {whose}. Give it a "
                "network of the project in a second --compose file, or leave it out of --nodes"
            )
        if (other := users.setdefault(owner, node)) != node and not network.NEEDS.isdisjoint(needs):
            raise ClusterError(
                f"{other} and {node} share one network namespace, so no fault of the network can tell "
                f"them apart. Make them one node with --nodes {other}={other}+{node}, or choose faults such "
                "as kill and pause"
            )


def agrees(running: Running) -> bool:
    """Asks on the terminal whether the user's project may be tested. Without a terminal the answer is yes, so
    that scripts keep working."""
    if not (sys.stdin and sys.stdin.isatty() and sys.stderr.isatty()):
        return True
    print(
        f"Test {running.name} itself? Otherwise a private copy is started. [y/N] ",
        end="",
        file=sys.stderr,
        flush=True,
    )
    return sys.stdin.readline().strip().lower() in ("y", "yes")


async def _private(compose: Compose, options: ComposeOptions, wanted: Wanted, notes: list[str]) -> Private:
    compose = replace(compose, name=new_name())
    model = await compose.model()
    known = model["services"]
    used = {profile for service in known.values() for profile in service.get("profiles") or ()}
    if unused := [name for name in options.profiles if name not in (*used, "*")]:
        raise ClusterError(f"--profile {unused[0]}: no service of the project has this profile")
    services = {
        node: [service_of(name, known) for name in names.split("+")] for node, names in wanted.items()
    }
    if unknown := [name for names in services.values() for name in names if name not in known]:
        raise ClusterError(
            f"there is no service {unknown[0]!r}; there are {listed(sorted(known))}. If it is in a profile, "
            "enable that with --profile NAME"
        )
    return Private(compose, model, services, notes)


def _warning(name: str, wanted: Wanted) -> str:
    return (
        f"the run tests YOUR RUNNING PROJECT {name}: clients write to it, and faults affect "
        f"{listed(wanted)}, so data that it keeps only in memory may be lost. Its images are not rebuilt. "
        "--project private tests a copy"
    )


async def _check_unused(engine: Engine, name: str) -> None:
    if await engine.containers(f"{RUN}={name}"):
        raise ClusterError(f"another run uses {name}; if it was killed, run harness heal --compose FILE")


def _names(wanted: Wanted) -> list[str]:
    return [name for joined in wanted.values() for name in joined.split("+")]


def _named(name: str, found: Sequence[Container]) -> list[Container]:
    by_service = [one for one in found if name in (one.id, one.id[:12], one.service, one.replica)]
    return by_service or [one for one in found if name == one.name]


def _not_running(wanted: Wanted, found: Sequence[Container]) -> list[str]:
    return [name for name in _names(wanted) if {one.status for one in _named(name, found)} != {"running"}]
