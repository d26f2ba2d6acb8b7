"""`harness doctor`: checks the requirements of a run, and how to meet missing ones."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from stormcellar import interrupt
from stormcellar.checkers.model_names import demand_model
from stormcellar.harness.cluster.doctor.checks import STORE
from stormcellar.harness.cluster.doctor.examine import CheckRow, State, examine
from stormcellar.harness.cluster.doctor.local_machine import HERE, examine_here
from stormcellar.harness.cluster.doctor.ports import examine_ports
from stormcellar.harness.cluster.doctor.report import as_json, render
from stormcellar.harness.cluster.doctor.system import (
    examine_hosts,
    examine_libraries,
    examine_programs,
    install_libraries,
    install_programs,
)
from stormcellar.harness.cluster.hosts.host_providers import OwnLab
from stormcellar.harness.commands import kubernetes_options
from stormcellar.harness.commands.drill_options import add_url_flag
from stormcellar.harness.commands.drills.examination import examine_existing
from stormcellar.harness.commands.drills.url_option import read_url, with_url
from stormcellar.harness.commands.exit_codes import EXIT_FAILED
from stormcellar.harness.commands.kubernetes_doctor import examine_kubernetes
from stormcellar.harness.commands.output import print_json, print_line
from stormcellar.harness.core.interfaces.fault import FaultSpec, HostNeed
from stormcellar.harness.core.plan import plan
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.hidden_programs import why_hidden
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.definitions.database.traits import Traits
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.kubernetes import is_asked_for
from stormcellar.harness.one_run.assembly.plan_defaults import cluster_on_this_machine, complete
from stormcellar.terminal import Console


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check the requirements of a run on this machine and on the hosts, and show how to meet missing "
        "ones. The exit code is 255 if a requirement is missing, and 0 otherwise."
    )
    add = parser.add_argument
    add(
        "--cluster",
        choices=(*_places(), plan.KUBERNETES),
        help="where the nodes will run (default: sim, or the system's usual cluster)",
    )
    add("--system", metavar="NAME", help="also check the programs and libraries of this system")
    add("--install", action="store_true", help="install what the system needs, without starting any service")
    add("--faults", metavar="LIST", help="the faults to inject, or none (default: as in harness run)")
    add("--nodes", metavar="N|NAMES", help="the number or the names of the hosts (default: all)")
    add("--nodes-file", metavar="FILE", help="the file that lists the hosts for --cluster ssh")
    add(
        "--lab",
        metavar="NAME",
        help="a running lab to check (default: a temporary one for netns, and none for vagrant)",
    )
    add(
        "--units",
        metavar="NAMES",
        help="check the cluster that these units already run, as for harness drill",
    )
    add("--compose", metavar="FILE", help="with --url: check this running project, as for harness drill")
    add_url_flag(parser)
    add("--set", metavar="NAME=VALUE", action="append", help="with --units or --url: a setting of the system")
    add("--clients", metavar="NAMES", help="with --units or --url: the nodes that have the database")
    add("--json", action="store_true", help="print only one JSON object")
    kubernetes_options.add_to(parser)


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    """Raises `PlanError`, `HostsFileError`, `LabError`, `RemoteError` or `ClusterError`."""
    roles = ""
    if is_asked_for(
        {"cluster": args.cluster} if args.cluster else {}, kubernetes_options.given_options(args)
    ):
        rows, roles = examine_kubernetes(args)
    else:
        rows = _examine_existing(args) if args.units or args.compose else _examine_for_run(args)
    if args.json:
        print_json(as_json(rows) | ({"roles": roles} if roles else {}))
    else:
        if roles:
            print_line(f"# The smallest roles, which an administrator has to bind to you:\n{roles}\n")
        render(Console(), rows)
    return EXIT_FAILED if any(row.state == "missing" for row in rows) else 0


def _examine_for_run(args: argparse.Namespace) -> list[CheckRow]:
    for name in ("url", "set", "clients"):
        if getattr(args, name) is not None:
            raise PlanError(f"--{name} needs --units NAMES: the units that run the servers on the hosts")
    system = _system(args)
    _check(args)
    rows = examine_here(args.cluster)
    if system:
        rows += _examine_system(args, system) + _examine_levels(args.system, system)
    with _hosts(args, rows) as hosts:
        rows += interrupt.run(_examine, hosts, _needs(args, len(hosts)), args, system)
    return rows


def _examine_existing(args: argparse.Namespace) -> list[CheckRow]:
    """Makes the checks with which a drill begins. `--install` only installs the client's libraries here."""
    option = "--units" if args.units else "--compose"
    for name in ("cluster", "faults"):
        if getattr(args, name) is not None:
            raise PlanError(f"--{name} is not for {option}, which checks what a drill needs; leave it out")
    if args.compose and args.url is None:
        raise PlanError("--compose needs --url with your application's URL")
    names = ("system", "nodes", "nodes_file", "lab", "units", "clients", "compose")
    texts = {name: getattr(args, name) for name in names}
    given = read_settings("the options", {name: text for name, text in texts.items() if text is not None})
    given["set"] = plan.last_of_each([each for text in args.set or () for each in plan.parse_set(text)])
    url = read_url(args)
    if args.install and (system := url.system if url else args.system):
        install_libraries(lookup.find(system))
    with with_url(given, url) as settings:
        checked = _valid_plan(settings)
        return examine_existing(catalog.cluster_for(checked), checked).rows


def _valid_plan(settings: Mapping[str, object]) -> plan.Plan:
    completed = complete({**settings, "faults": ()}, ())
    completed.validate()
    return completed


def _places() -> tuple[str, ...]:
    """The clusters that can be checked, which are those of the default system."""
    return catalog.places_of(lookup.create(plan.Plan().system))


def _examine_system(args: argparse.Namespace, system: lookup.SystemClass) -> list[CheckRow]:
    """Its needs on this machine, installed first with `--install`."""
    if args.install:
        install_libraries(system)
        system = lookup.find(args.system)
    if args.cluster == "ssh":
        return examine_libraries(system)
    if args.install:
        install_programs(system.kind)
    rows = examine_libraries(system) + examine_programs(system.kind)
    if reason := why_hidden(_described(args, system), plan.Plan().nodes):
        problem, _, remedy = reason.rpartition("; ")
        state: State = "missing" if args.cluster == "netns" else "not needed"
        rows.append(CheckRow(HERE, "programs on hosts", state, problem, remedy))
    return rows


def _examine_levels(name: str, system: lookup.SystemClass) -> list[CheckRow]:
    """A row for each level whose model no checker knows."""
    if not (isinstance(system.kind, type) and issubclass(system.kind, Database)):
        return []
    levels, rows = system.kind.levels, []
    with suppress(PlanError):  # its constructor may need settings, or a missing library
        levels = lookup.create(name).levels
    for level, model in levels.items() if isinstance(levels, Mapping) else ():
        try:
            demand_model(str(model))
        except ValueError as error:
            remedy = "correct `levels` in the description"
            rows.append(CheckRow(HERE, f"level {level}", "missing", str(error), remedy))
    return rows


def _system(args: argparse.Namespace) -> lookup.SystemClass | None:
    """The class of the system, whose own options become those that are not given."""
    found = lookup.find(args.system) if args.system else None
    own = lookup.default_options(found.kind) if found else {}
    is_asked = args.faults is not None
    if not is_asked:
        args.faults = own.get("faults")
    if found and isinstance(found.kind, type) and args.faults:  # own faults need nothing of the machine
        declared = {fault.name for fault in declared_faults(found.kind)}
        others = [
            text for text in plan.parse_faults(args.faults) if FaultSpec.parse(text).name not in declared
        ]
        args.faults = ",".join(others) or "none"
    if args.cluster is None:
        args.cluster = _usual_cluster(own.get("cluster"), args)
    if args.faults and not is_asked:
        faults = plan.default_faults(args.cluster, len(plan.Plan().nodes), plan.parse_faults(args.faults))
        args.faults = ",".join(faults) or "none"
    if args.install and not found:
        raise PlanError("--install needs --system NAME, whose programs and libraries it installs")
    return found


def _usual_cluster(own: str | None, args: argparse.Namespace) -> str:
    """The cluster that `harness run` would choose for a system whose default is `own`. A system may have a
    place of its own on this machine, which needs no more than `sim`."""
    if own == "local":
        names = [FaultSpec.parse(text).name for text in plan.parse_faults(args.faults or "none")]
        asked = plan.Plan(cluster=own, faults=tuple(dict.fromkeys(names)), lab=args.lab or "")
        return cluster_on_this_machine(asked)
    return own if own is not None and own in _places() else "sim"


def _check(args: argparse.Namespace) -> None:
    """Validates the options. Targets of faults are ignored, as the hosts and roles are not known yet. Raises
    `PlanError`."""
    asked = plan.Plan(cluster=args.cluster, nodes_file=args.nodes_file or "", lab=args.lab or "")
    plan.check_host_options(asked.cluster, asked.nodes_file, asked.lab)
    specs = [FaultSpec(FaultSpec.parse(text).name) for text in plan.parse_faults(args.faults or "none")]
    catalog.faults_for(specs, asked.nodes, catalog.cluster_for(asked))


def _needs(args: argparse.Namespace, count: int) -> frozenset[HostNeed]:
    faults = (
        plan.default_faults(args.cluster, max(2, count))
        if args.faults is None
        else plan.parse_faults(args.faults)
    )
    return catalog.host_needs(map(FaultSpec.parse, faults))


@contextmanager
def _hosts(args: argparse.Namespace, own: Sequence[CheckRow]) -> Iterator[tuple[Host, ...]]:
    if args.cluster == "ssh":
        yield select_hosts(read_hosts(Path(args.nodes_file)), args.nodes)
    elif args.lab:
        yield select_hosts(lab.find(args.lab).hosts, args.nodes)
    elif args.cluster == "netns" and all(row.state != "missing" for row in own):
        provider = OwnLab()  # all hosts of a lab are alike, so one is enough
        try:
            yield provider.hosts(("n1",), 0)
        finally:
            provider.leave()
    else:
        yield ()


def select_hosts(hosts: tuple[Host, ...], nodes: str | None) -> tuple[Host, ...]:
    """The first hosts if `nodes` is a number, and else those with the given names. Raises `PlanError`."""
    if nodes is None:
        return hosts
    by_name = {host.name: host for host in hosts}
    if nodes.isdigit():
        if not 1 <= int(nodes) <= len(hosts):
            raise PlanError(f"--nodes is {nodes}; allowed: 1 to {len(hosts)}, the number of hosts")
        return hosts[: int(nodes)]
    names = plan.parse_nodes(nodes)
    for name in names:
        if name not in by_name:
            raise PlanError(f"--nodes: there is no host {name!r}; the hosts are {', '.join(by_name)}")
    return tuple([by_name[name] for name in names])


def _described(args: argparse.Namespace, system: lookup.SystemClass | None) -> object:
    """The description of the system, or only its class if that cannot be created."""
    with suppress(PlanError):  # its constructor may need settings, or a missing library
        return lookup.create(args.system or plan.Plan().system)
    return system.kind if system else None


def _ports(described: object) -> list[int]:
    ports = [getattr(described, "port", 0), *getattr(described, "peer_ports", ())]
    return sorted({port for port in ports if isinstance(port, int) and port})


def _runs_store(described: object) -> bool:
    traits: Traits = getattr(described, "traits", Traits())
    return traits.package is not None


async def _examine(
    hosts: Sequence[Host],
    needs: frozenset[HostNeed],
    args: argparse.Namespace,
    system: lookup.SystemClass | None,
) -> list[CheckRow]:
    if not hosts:
        return []
    described = _described(args, system)
    connections = {host.name: Connection(host) for host in hosts}
    try:
        rows = await examine(connections, needs, deep=True)
        if not _runs_store(described):
            rows = [row for row in rows if row.check != STORE]
        if system and args.cluster == "ssh":
            rows += await examine_hosts(system.kind, connections, args.install)
        with_python = [row.where for row in rows if (row.check, row.state) == ("python3", "ok")]
        if with_python and (ports := _ports(described)):
            rows += await examine_ports(ports, {node: connections[node] for node in with_python})
        return rows
    finally:
        for connection in connections.values():
            await connection.aclose()
