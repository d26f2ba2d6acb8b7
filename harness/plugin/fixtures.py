"""The fixtures `chaos_cluster` and `chaos_run`; loaded with `--chaos` only (`harness/pytest_plugin.py`).

The run directory is in `runs/pytest/TEST/` below pytest's root directory. It is removed if the test passes;
otherwise the result is a section of pytest's report.
"""

from __future__ import annotations

import re
import secrets
import shlex
import shutil
import threading
from argparse import ArgumentTypeError
from collections.abc import Generator as Yields
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
import trio

from stormcellar.checkers.compose import check_checker
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import Model, model_named
from stormcellar.checkers.stats import MIN_OK
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.duration import parse_seconds
from stormcellar.harness import run_dir
from stormcellar.harness.catalog import workload_of
from stormcellar.harness.client_functions import Functions, check_judgeable
from stormcellar.harness.cluster.base import ClusterError, check_nodes
from stormcellar.harness.cluster.containers.cluster import READY_S, ContainerService
from stormcellar.harness.cluster.local.command_line import CommandLine
from stormcellar.harness.generators.generator import Generator
from stormcellar.harness.plan import NODES_MAX, Plan, PlanError, node_names, versions
from stormcellar.harness.plugin.chaos_run import (
    ChaosCluster,
    ChaosRun,
    ServiceCluster,
    ServiceContainers,
    SimulatedService,
    run_chaos,
)
from stormcellar.harness.plugin.terminal_summary import RUNS, WIDTH
from stormcellar.harness.run_dir import ArtifactsError
from stormcellar.harness.runner.recorder import RecorderError
from stormcellar.harness.systems.database import Database
from stormcellar.harness.systems.function_session import Function
from stormcellar.harness.systems.lookup import facts
from stormcellar.harness.systems.running_database import name_of

PASSED: Final = pytest.StashKey[bool]()
JUDGING_S: Final = 60
Argv = Sequence[str] | Mapping[str, Sequence[str]]
"""A command line of all nodes, or one of each by its name."""


class MakeCluster:
    """`chaos_cluster(argv, nodes=3, env={}, cwd=None, ready_s=20, simulated=False)`: the nodes of a service,
    which `chaos_run` starts. `argv` is a command line, or a `Database` or its class. Placeholders in `argv`
    and `env`: {name} {host} {port} {address} {data} {peers}, and {n1}, {n2}, ... for the addresses of the
    other nodes. `simulated`: in the simulator; `--chaos-sim` is its default.

    `chaos_cluster({"app": argv, "db": argv}, clients=["app"])`: a service beside its database. `clients`: the
    nodes that clients use.

    `chaos_cluster(Etcd, compose="compose.yaml", nodes=["etcd-1", "etcd-2"])`: containers as nodes. Without a
    `Database`, `port` is the port for client functions.
    `containers={"n1": container}` are objects of testcontainers."""

    def __init__(self, config: pytest.Config) -> None:
        self._root = config.rootpath
        self._simulates: bool = config.getoption("--chaos-sim")

    def __call__(
        self,
        argv: Argv | Database | type[Database] | None = None,
        *,
        nodes: int | Sequence[str] = 3,
        env: Mapping[str, str] = {},
        cwd: str | Path | None = None,
        ready_s: float | str | None = None,
        simulated: bool | None = None,
        compose: str | Path | None = None,
        containers: Mapping[str, Any] = {},
        clients: Sequence[str] = (),
        port: int = 0,
    ) -> ChaosCluster:
        try:
            if compose is not None or containers:
                database = ContainerService(port) if argv is None else _database(argv, env)
                services = _containers(nodes, containers)
                file = None if compose is None else self._root / compose
                ready_s = _seconds("ready_s", ready_s or READY_S)
                return ServiceContainers(database, services, file, tuple(clients), ready_s)
            if argv is None:
                raise ValueError("it needs a command line, a Database, or compose")
            names = _nodes(tuple(argv) if isinstance(argv, Mapping) else nodes)
            database = _startable(_database(argv, env))
            if isinstance(database, CommandLine):
                database.check(names)
                cwd = cwd or self._root
            ready_s, cwd = _seconds("ready_s", ready_s or 20.0), Path(cwd) if cwd else None
            check_nodes(clients, names)
            if self._simulates if simulated is None else simulated:
                if clients:
                    raise ValueError("clients is for real nodes; simulated ones all have clients")
                return SimulatedService(database, names, 0, ready_s, cwd)
            return ServiceCluster(database, names, 0, ready_s, cwd, tuple(clients))
        except (ValueError, ClusterError, PlanError) as error:
            sentence = str(error).removeprefix("--")
        pytest.fail(f"chaos_cluster: {sentence}", pytrace=False)


class MakeRun:
    """`chaos_run(cluster, {"read": read, "write": write}, model="register", faults=["kill"],
    time_limit_s=10)`, or `chaos_run(chaos_cluster(Etcd), workload="set")`: runs clients and injects faults,
    and returns the result. See docs/pytest.md."""

    def __init__(self, item: pytest.Item) -> None:
        self._item = item
        self.runs: list[ChaosRun] = []

    def __call__(
        self,
        cluster: ChaosCluster,
        operations: Mapping[str, Function] | None = None,
        *,
        workload: str = "register",
        level: str = "",
        expect: str = "",
        model: str | Model | None = None,
        checkers: Sequence[Checker] = (),
        faults: Sequence[str] = ("kill", "pause"),
        time_limit_s: float | str = 10.0,
        rate: float = 100.0,
        concurrency: int = 5,
        op_timeout_s: float | str = 1.0,
        min_ok: float = MIN_OK,
        generator: Generator | None = None,
        seed: int | None = None,
    ) -> ChaosRun:
        try:
            _check_place()
            if not isinstance(cluster, ChaosCluster):
                raise ValueError(f"cluster is {cluster!r}; it must be the return value of chaos_cluster")
            plan = self._plan(
                cluster,
                faults=faults,
                time_limit_s=_seconds("time_limit_s", time_limit_s),
                concurrency=concurrency,
                rate=rate,
                op_timeout_s=_seconds("op_timeout_s", op_timeout_s),
                min_ok=min_ok,
                seed=self._seed(seed),
                **({} if operations is not None else _of_database(cluster.database, level, expect)),
            )
            if operations is None:
                work = workload_of(msgspec.structs.replace(plan, workload=workload))
            else:
                work = _of_functions(operations, model, checkers, generator)
            root = self._item.config.rootpath / run_dir.ROOT / "pytest"
            run = run_chaos(cluster, work, plan, root, self._item.config.stash[WIDTH])
        except (ValueError, PlanError, HistoryError, ArtifactsError, RecorderError) as error:
            sentence = str(error).removeprefix("--")
        else:
            self.runs.append(run)
            broken = [part for part in run.verdict.parts if part.details.get("exception") == "CheckerError"]
            if not broken:
                return run
            sentence = f"{broken[0].checker}: {broken[0].summary}"
        pytest.fail(f"chaos_run: {sentence}", pytrace=False)

    def _seed(self, seed: int | None) -> int:
        asked = self._item.config.getoption("--chaos-seed") if seed is None else seed
        return secrets.randbelow(1 << 32) if asked is None else asked

    def _plan(self, cluster: ChaosCluster, *, seed: int, **options: Any) -> Plan:
        """Raises ValueError for an option of the wrong type."""
        plan = Plan(
            workload=_name(self._item.name),
            cluster=cluster.name,
            system=name_of(cluster.database),
            nodes=cluster.nodes,
            replication=len(cluster.nodes),
            seed=seed,
            argv=_again(self._item, seed),
            versions=versions(),
            **{"offers": (), **options},
        )
        typed = msgspec.convert(msgspec.to_builtins(plan), Plan)
        return msgspec.structs.replace(typed, fault_interval_s=max(0.01, round(typed.time_limit_s / 3, 2)))


@pytest.fixture
def chaos_cluster(request: pytest.FixtureRequest) -> MakeCluster:
    return MakeCluster(request.config)


@pytest.fixture
def chaos_run(request: pytest.FixtureRequest) -> Yields[MakeRun]:
    make = MakeRun(request.node)
    request.node.stash[RUNS] = make.runs
    yield make
    if request.node.stash.get(PASSED, False):
        for run in make.runs:
            _remove(run.path, request.config.rootpath / run_dir.ROOT)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Yields[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call":
        item.stash[PASSED] = report.passed
    if report.failed and report.when != "teardown":
        report.sections += [
            (f"chaos run: {run.status}", f"{run.text}{shlex.join(_again(item, run.seed))}")
            for run in item.stash.get(RUNS, [])
        ]
    return report


def _check_place() -> None:
    """Raises ValueError inside trio, and outside of the main thread."""
    if trio.lowlevel.in_trio_run():
        raise ValueError("it runs its own trio loop, so it cannot be called from within one")
    if threading.current_thread() is not threading.main_thread():
        raise ValueError("it must be called in the main thread, which gets ctrl-C")


def _nodes(nodes: int | Sequence[str]) -> tuple[str, ...]:
    if not isinstance(nodes, int):
        return tuple(nodes)
    if not 1 <= nodes <= NODES_MAX:
        raise ValueError(f"nodes is {nodes}; allowed: 1 to {NODES_MAX}")
    return node_names(nodes)


def _containers(nodes: int | Sequence[str], containers: Mapping[str, Any]) -> dict[str, str]:
    """The services or containers of each node. Raises ValueError."""
    if containers:  # objects of testcontainers, or ids
        return {
            name: one if isinstance(one, str) else one.get_wrapped_container().id
            for name, one in containers.items()
        }
    if isinstance(nodes, int | str):
        raise ValueError(f"nodes is {nodes!r}; with compose it is a list of services")
    return {name: services or name for name, _, services in [node.partition("=") for node in nodes]}


def _database(argv: Argv | Database | type[Database], env: Mapping[str, str]) -> Database:
    """Raises ValueError."""
    if not isinstance(argv, type | Database):
        return CommandLine(argv, env)
    if env:
        raise ValueError("env is only for a command line; a Database has the method environment")
    if isinstance(argv, Database):
        return argv
    try:
        return argv()
    except TypeError as error:  # a method or an argument is missing
        raise ValueError(f"{argv.__name__} cannot be created: {error}") from None


def _startable(database: Database) -> Database:
    """Raises ValueError for one that runs only in containers."""
    if type(database).commands is Database.commands:
        raise ValueError(f"{type(database).__name__} cannot be created: it has no commands")
    return database


def _seconds(name: str, value: float | str) -> float:
    """Raises ValueError for a text that is no time."""
    try:
        return parse_seconds(value) if isinstance(value, str) else value
    except ArgumentTypeError as error:
        raise ValueError(f"{name}: {error}") from None


def _of_database(database: Database, level: str, expect: str) -> dict[str, Any]:
    """The fields of a plan whose clients are those of the database."""
    if isinstance(database, CommandLine | ContainerService):
        raise ValueError("operations are missing: functions by the name of their operation")
    return {"level": level or next(iter(database.levels)), "expect": expect, **facts(database)}


def _of_functions(
    operations: Mapping[str, Function],
    model: object,
    checkers: Sequence[Checker],
    generator: Generator | None,
) -> Functions:
    judged_as = _model(model)
    if judged_as is None and not checkers:
        raise ValueError("it needs a model or checkers, or nothing would be checked")
    if generator is None and not checkers:
        check_judgeable(operations.keys())
    checkers = tuple(checkers)
    for checker in checkers:
        check_checker(checker)
    own = [_linearizable(judged_as)] if judged_as else []
    return Functions(operations, judged_as, generator, [*own, *checkers])


def _linearizable(model: Model) -> Checker:
    return Linearizable(model, failed_cas="mismatch", seconds=JUDGING_S, unobserved_status=Status.VACUOUS)


def _model(model: object) -> Model | None:
    if model is None or isinstance(model, Model):
        return model
    if isinstance(model, str):
        return model_named(model)
    raise ValueError(f"model is {model!r}; it is the name of a model or a Model")


def _again(item: pytest.Item, seed: int) -> tuple[str, ...]:
    simulated = ("--chaos-sim",) if item.config.getoption("--chaos-sim") else ()
    return ("pytest", "--chaos", *simulated, "--chaos-seed", str(seed), item.nodeid)


def _name(test: str) -> str:
    """The test's name in the form of a workload's, which is also that of a directory."""
    return re.sub(r"[^a-z0-9]+", "-", test.lower()).strip("-")[:60] or "test"


def _remove(path: Path, root: Path) -> None:
    """Removes the run directory, and its parents up to `root` if they are empty."""
    shutil.rmtree(path, ignore_errors=True)
    for parent in path.parents:
        try:
            parent.rmdir()
        except OSError:
            return
        if parent == root:
            return
