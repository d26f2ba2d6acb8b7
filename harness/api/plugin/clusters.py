"""The nodes of a test and their place, as given to `chaos_run` or to the older `chaos_cluster`."""

from __future__ import annotations

import inspect
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypedDict, cast

import pytest

from stormcellar.duration import positive_seconds
from stormcellar.harness.api.options import File, Names, Placed, Time
from stormcellar.harness.core.interfaces.cluster import ClusterError, check_nodes
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.lookup import default_options
from stormcellar.harness.definitions.scenario.declarations import class_of
from stormcellar.harness.definitions.service.description import READY_S, Program, Service, names_of_nodes
from stormcellar.harness.one_run.assembly.definition import Definition

Nodes = int | Sequence[str] | None


class PlaceOptions(TypedDict, total=False):
    """The keywords of `chaos_run` that say which nodes a `Database` has, and in which containers or pods."""

    nodes: Nodes
    clients: Sequence[str]
    ready_s: Time | None
    compose: File | Sequence[File] | None
    containers: Mapping[str, Any]
    profile: Names
    project: str
    skip_override: bool
    share: Names
    pods: str | Sequence[str]
    service: str
    helper_image: str
    relay_image: str


class MakeCluster:
    """`chaos_cluster(argv, nodes=3, ...)` passes its arguments on to `Service`, with pytest's root directory
    as the default of `cwd`. It also takes a `Service`, or a `Database` or its class. The nodes are simulated
    if `simulated` is true, whose default is `--chaos-sim`.

    With `compose="compose.yaml"` and a list of services as `nodes`, they are containers. `profile`, `share`,
    `project` and `skip_override` are then as for `harness run`. `containers={"n1": container}` takes objects
    of testcontainers. Without a `Database`, `port` is the port for clients.

    `pods` is a selector or a list of names on Kubernetes. Only pytest's command line can say where they are,
    so that no test disrupts a cluster just by being collected."""

    def __init__(self, config: pytest.Config, fixture: str = "chaos_cluster") -> None:
        self._fixture = fixture
        self._root = config.rootpath
        self._simulates: bool = config.getoption("--chaos-sim")
        self._place: str | None = config.getoption("--chaos-place")
        self._kubernetes = {name: config.getoption(f"--chaos-{name}") for name in ("context", "namespace")}

    def __call__(
        self,
        argv: Program | Mapping[str, Program] | Database | None = None,
        *,
        nodes: Nodes = None,
        clients: Sequence[str] = (),
        cwd: File | None = None,
        ready_s: Time | None = None,
        simulated: bool | None = None,
        compose: File | Sequence[File] | None = None,
        containers: Mapping[str, Any] = {},
        port: int = 0,
        profile: Names = (),
        project: str = "",
        skip_override: bool = False,
        share: Names = (),
        pods: str | Sequence[str] = "",
        service: str = "",
        helper_image: str = "",
        relay_image: str = "",
        **of_service: Any,
    ) -> Placed:
        of_pods = {"service": service, "helper_image": helper_image, "relay_image": relay_image}
        of_compose = {"profile": profile, "project": project, "skip_override": skip_override, "share": share}
        try:
            _check_names(of_service)
            limit_s = None if ready_s is None else positive_seconds("ready_s", ready_s)
            if pods:
                others = {"nodes": nodes, "cwd": cwd, "simulated": simulated, "port": port, **of_service}
                _refuse("is not for pods", compose=compose, containers=containers, **of_compose, **others)
                return self._on_pods(argv, pods, limit_s, clients=clients, **of_pods)
            _refuse("needs pods", **of_pods)
            self._check_place(argv, compose is not None or bool(containers), simulated)
            if (compose is not None or containers) and self._place in ("sim", "local"):
                names = tuple([service.partition("=")[0] for service in containers or _services(nodes)])
                return self(
                    argv, nodes=names, clients=clients, cwd=cwd, ready_s=ready_s, port=port, **of_service
                )
            if compose is not None or containers:
                _refuse("is not for containers", cwd=cwd, simulated=simulated, **of_service)
                system = _in_containers(argv, port)
                if containers:
                    _refuse("is not for objects of testcontainers", compose=compose, **of_compose)
                    return _with_ids(system, containers, nodes, clients, limit_s)
                options: dict[str, Any] = {name: value for name, value in of_compose.items() if value}
                options |= {"compose": self._files(compose), "nodes": _services(nodes), "clients": clients}
                return Placed(Definition(system, ready_s=limit_s), {**options, "cluster": "containers"})
            _refuse("is only for containers", port=port, **of_compose)
            if argv is None:
                raise ValueError("it needs a command line, a class, a Database, or compose")
            if isinstance(argv, Service):
                own = {"nodes": nodes, "clients": clients, "cwd": cwd, "ready_s": ready_s, **of_service}
                _refuse("is an argument of Service", **own)
                definition, names, clients = Definition(argv), argv.nodes, argv.clients
            elif issubclass(class_of(argv), Database):
                _refuse("is only for a command line; a Database describes its nodes itself", **of_service)
                definition, names, clients = _of_database(argv, nodes, clients, cwd, limit_s)
            else:
                of_service |= {} if ready_s is None else {"ready_s": ready_s}
                described = Service(
                    cast(Any, argv), nodes=nodes, clients=clients, cwd=cwd or self._root, **of_service
                )
                return self(described, simulated=simulated)
            cluster = "sim" if (self._simulates if simulated is None else simulated) else "local"
            used = () if tuple(clients) == names else clients
            return Placed(definition, {"cluster": cluster, "nodes": names, "clients": used})
        except (ValueError, ClusterError, PlanError) as error:
            sentence = str(error).removeprefix("--")
        pytest.fail(f"{self._fixture}: {sentence}", pytrace=False)

    def _on_pods(
        self, database: Any, pods: str | Sequence[str], ready_s: float | None, **given: Any
    ) -> Placed:
        if not issubclass(class_of(database), Database):
            raise ValueError("pods have their own command lines, so give a Database")
        if self._place is not None:
            raise ValueError(f"this test names pods, so it cannot run with --chaos-place {self._place}")
        if not any(self._kubernetes.values()):
            pytest.skip("a test of pods needs --chaos-context and --chaos-namespace")
        options = {name: value for name, value in (self._kubernetes | given).items() if value}
        options["pods" if isinstance(pods, str) else "nodes"] = pods
        return Placed(Definition(database, ready_s=ready_s), {**options, "cluster": "kubernetes"})

    def _check_place(self, system: Any, has_containers: bool, simulated: bool | None) -> None:
        """Raises ValueError if the test cannot run where `--chaos-place` asks for it."""
        if self._place is None:
            return
        if self._place == "containers" and not has_containers:
            raise ValueError("this test names no containers; use --chaos-place local or --chaos-place sim")
        has_commands = getattr(class_of(system), "commands", Database.commands) is not Database.commands
        if self._place != "containers" and has_containers and not has_commands:
            raise ValueError(
                "only containers can start these nodes; use --chaos-place containers, or give the test a "
                "Database with commands"
            )
        if simulated not in (None, self._place == "sim"):
            raise ValueError(f"simulated={simulated} contradicts --chaos-place {self._place}, so remove one")

    def _files(self, compose: File | Sequence[File] | None) -> list[str]:
        files = [compose] if isinstance(compose, str | os.PathLike) else compose or ()
        return [str(self._root / file) for file in files]


def _check_names(of_service: Mapping[str, Any]) -> None:
    """`Service` alone knows its arguments, and the fixture only passes them on."""
    known = inspect.signature(Service).parameters
    if unknown := [name for name in of_service if name not in known]:
        raise TypeError(f"chaos_cluster() got an unexpected keyword argument {unknown[0]!r}")


def _refuse(why: str, **arguments: object) -> None:
    if given := [name for name, value in arguments.items() if value]:
        raise ValueError(f"{given[0]} {why}")


def _of_database(
    given: Any, nodes: Nodes, clients: Sequence[str], cwd: File | None, ready_s: float | None
) -> tuple[Definition, tuple[str, ...], Sequence[str]]:
    """Returns the definition, the nodes, and those of them that clients use. Unless the test names the
    nodes, the attribute `run` of the database decides."""
    database = _instance(given)
    if isinstance(database, Service):
        _refuse("is an argument of Service", nodes=nodes, clients=clients, cwd=cwd, ready_s=ready_s)
        return Definition(database), database.nodes, database.clients
    if type(database).commands is Database.commands:
        raise ValueError(f"{type(database).__name__} cannot be created: it has no commands")
    own = read_settings(f"the options of {type(database).__name__}", default_options(database))
    names = names_of_nodes(own.get("nodes") if nodes is None else nodes)
    if nodes is None and not clients:
        clients = own.get("clients", ())
    check_nodes(clients, names)
    return Definition(given, cwd=Path(cwd) if cwd else None, ready_s=ready_s or READY_S), names, clients


def _instance(database: Any) -> Database:
    try:
        made: Database = database() if isinstance(database, type) else database
    except TypeError as error:  # a method or an argument is missing
        raise ValueError(f"{database.__name__} cannot be created: {error}") from None
    return made


def _in_containers(database: Any, port: int) -> Any:
    from stormcellar.harness.cluster.containers.cluster import ContainerService  # few tests need it

    if database is None:
        return ContainerService(port)
    if not issubclass(class_of(database), Database):
        raise ValueError("containers have their own command lines, so give a Database or only a port")
    _refuse("is only for containers without a Database, which has its own", port=port)
    _instance(database)
    return database


def _services(nodes: Nodes) -> Sequence[str]:
    if nodes is None or isinstance(nodes, int | str):
        raise ValueError(f"nodes is {nodes!r}; with compose it is a list of services")
    return nodes


def _with_ids(
    system: Any, containers: Mapping[str, Any], nodes: Nodes, clients: Sequence[str], ready_s: float | None
) -> Placed:
    """`containers` are objects of testcontainers, or ids."""
    ids = {
        name: one if isinstance(one, str) else one.get_wrapped_container().id
        for name, one in containers.items()
    }
    options = {"cluster": "containers", "nodes": names_of_nodes(nodes, tuple(ids)), "clients": clients}
    return Placed(Definition(system, ready_s=ready_s, containers=ids), options)
