"""The arguments of `stormcellar.run`, and their translation into settings of a plan and a `Definition`."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypedDict

from stormcellar.checkers.models import Model, model_named
from stormcellar.checkers.verdict import Checker
from stormcellar.duration import positive_seconds
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import FIELDS, read_plan_file, read_settings
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.function_session import Function
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.definitions.journey.declaration import Journey
from stormcellar.harness.definitions.scenario.declarations import Scenario, class_of
from stormcellar.harness.definitions.service.description import Service
from stormcellar.harness.one_run.assembly.catalog import BUILT_IN_FAULTS
from stormcellar.harness.one_run.assembly.definition import Definition, is_own_client
from stormcellar.harness.one_run.assembly.kubernetes import KEYWORDS as OF_PODS
from stormcellar.harness.one_run.assembly.plan_defaults import spelled_out
from stormcellar.harness.search.aim.attempts import PARTS
from stormcellar.old_names import KEYWORDS, current_keywords, keep_attributes

keep_attributes(__name__)

Time = float | str
"""Seconds, or a text such as `"500ms"` or `"2m"`."""
File = str | os.PathLike[str]
Names = str | Sequence[str]
"""A list, or a text with commas between the names."""
Operations = Mapping[str, Function] | Journey | Scenario | type[Scenario]


class _OldOptions(TypedDict, total=False):
    """Lets type checkers accept the keywords in `old_names.KEYWORDS`."""

    time_limit_s: Time
    op_timeout_s: Time
    fault_interval_s: Time
    recovery_limit_s: Time
    analysis_limit_s: Time
    heal_after_s: Time


class RunOptions(_OldOptions, total=False):
    """The keyword arguments of `run` and `chaos_run`, except those for the place of the nodes. See
    docs/reference/options.md."""

    # What is tested, and how it is judged
    workload: str | Workload | Scenario | type[Scenario]
    """The name of a workload, or a `Workload` of your own."""
    model: str | Model | None
    """The name of a model, or your own, by which the history must be linearizable."""
    checkers: Sequence[Checker]
    """Your own checkers, which judge the history besides the usual ones."""
    generator: Generator | None
    """Your own choice of operations, for `model` or `checkers`."""
    reads: Sequence[str]
    """The operations that change nothing, if there is no model to say so."""
    skip_faults: Names
    """The faults that your system need not survive. It cannot be combined with `faults`."""
    # A search
    runs: int | None
    """The most random runs that a search makes. With `search_time` alone, there is no such limit."""
    search_time: Time | None
    """How long to search."""
    jobs: int | None
    """The number of processes that make runs and tries."""
    dask: str | None
    """The address of a Dask cluster for the random runs."""
    shrink: bool | Time | None
    """The processor time for shrinking (wall-clock time on real nodes), or `False`. A single run is only
    shrunk if you give this keyword."""
    keep_going: bool | None
    """Whether a search continues after a failure, and reports the different ones."""
    only_earlier: bool | None
    """Whether to try nothing but the findings of earlier commands."""
    accept_all: bool | None
    """Whether to add all findings of a journey to its file of accepted ones."""
    skip_aims: Names
    """The kinds of aimed tries to leave out, such as `["idle"]`."""
    # The options of `harness run`.
    plan: File
    """The directory of a run to repeat, or a plan file."""
    check_determinism: bool
    """Whether to repeat a simulated run, and compare the two histories."""
    level: str
    """The consistency level that the `Client` of a `Database` asks for."""
    expect: str
    set: Mapping[str, object] | Names
    """The settings of the system, such as `{"isolation": "serializable"}`."""
    behaviours: Names
    """The optional behaviours of the `Client` to switch on. Without this keyword, a search varies them."""
    value_size: int | str
    """The size to which each value is padded, such as `100` or `"64KiB"`."""
    preload_keys: int
    """The number of keys that are written before the first fault, and checked at the end."""
    world: Mapping[str, object] | Names
    """The conditions of the simulation, such as `{"latency": 20}`."""
    faults: Names
    """The faults to inject, or `"none"`. Without this keyword, a search tries all that apply."""
    situation: str
    """The faults in a fixed order, such as `"kill:other during pause:one"`, in place of `faults`."""
    time_limit: Time
    min_operations: int
    """A run without faults continues past its time limit until it has this many operations."""
    concurrency: int | str
    rate: float
    op_timeout: Time
    fault_interval: Time
    fixed_timing: bool
    max_skew: Time
    repair: str
    recovery_limit: Time
    failover_limit: Time
    outage_limit: Time
    allow_errors: Names | Sequence[str | int]
    forbid_errors: Names
    accept: str | Sequence[str]
    analysis_limit: Time
    min_ok: float
    schedule: File
    namespaces: int
    """The number of namespaces in the workload `dumps`."""
    writers: int
    """How many clients at once send commands to a namespace during the faults."""
    round: int
    round_time: Time
    """The length of the rounds on a real cluster; 0 lets the run decide."""
    one_history: bool
    stop_on_violation: bool
    traces: bool
    seed: int | None
    """The seed of all random choices. It replaces a scenario's search by one run, unless you also give
    `runs` or `search_time`."""


class RunKeywords(RunOptions, total=False):
    """All keyword arguments of `run`."""

    cluster: str
    nodes: int | Names
    clients: Names
    replication: int
    bin: Names
    quiet_time: Time
    availability: float | str
    nodes_file: File
    lab: str
    heal_after: Time
    compose: File | Sequence[File]
    services: Names
    profile: Names
    project: str
    skip_override: bool
    share: Names
    context: str
    """The context of kubectl."""
    namespace: str
    """The pods' namespace."""
    pods: str
    """Their label selector."""
    service: str
    """The Service for clients."""
    helper_image: str
    """The privileged helper's image."""
    relay_image: str
    """The relay's image."""


@dataclass(frozen=True)
class Placed:
    """A system together with the place of its nodes, as `chaos_cluster` returns it. `options` are those of
    `run`."""

    definition: Definition
    options: Mapping[str, Any] = field(default_factory=dict)

    @property
    def database(self) -> Any:
        return self.definition.system

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple([node.partition("=")[0] for node in self.options["nodes"]])


System = str | Database | type | Placed


def read_arguments(
    system: System | None, operations: Operations | None, options: Mapping[str, Any]
) -> tuple[dict[str, Any], Definition]:
    """Returns the settings by the field of `Plan`, and the objects. Raises `PlanError`."""
    try:
        current = current_keywords(options)
    except ValueError as error:
        raise PlanError(str(error)) from None
    rest = {name: value for name, value in current.items() if not (value is None or value == "")}
    if isinstance(allowed := rest.get("allow_errors"), list | tuple):  # a status of HTTP may be a number
        rest["allow_errors"] = [str(each) if type(each) is int else each for each in allowed]
    definition = Definition()
    if isinstance(system, Placed):
        if twice := sorted(rest.keys() & system.options.keys()):
            raise PlanError(f"{twice[0]} is decided by chaos_cluster, so give it there")
        definition, rest = system.definition, {**system.options, **rest}
    elif isinstance(system, str):
        rest["system"] = system
    elif system is not None:
        definition = Definition(_system(system))
    workload = rest.pop("workload") if not isinstance(rest.get("workload", ""), str) else None
    if is_own_client(operations):
        if workload is not None or "workload" in rest:
            raise PlanError("a Scenario is the workload, so leave out the argument workload")
        workload, operations = operations, None
    if not isinstance(operations, Mapping | None):
        raise PlanError(f"operations is {operations!r}; it is a Scenario, or a dict of client functions")
    definition = replace(
        definition,
        operations=operations,
        workload=_workload(workload),
        model=_model(rest.pop("model", None)),
        checkers=_listed("checkers", rest.pop("checkers", ())),
        generator=rest.pop("generator", None),
        reads=_listed("reads", rest.pop("reads", ())),
        skip_faults=_skipped(rest.pop("skip_faults", ()), "faults" in rest, definition.system, workload),
        skip_aims=_among("skip_aims", rest.pop("skip_aims", ()), PARTS),
    )
    rest = {name: value for name, value in rest.items() if name not in OF_PODS}
    recorded = read_plan_file(os.fspath(rest.pop("plan"))) if "plan" in rest else None
    if recorded is not None and recorded.is_test and not definition.given:
        raise PlanError(f"plan: {recorded.path} was made by a test, so give its service and operations, too")
    given = {**(recorded.settings if recorded else {}), **_settings(rest, options)}
    return spelled_out(given, definition), definition


def options_for_pods(system: System | None, options: Mapping[str, Any]) -> dict[str, Any]:
    """Those for Kubernetes, which `read_arguments` leaves out."""
    merged = {**(system.options if isinstance(system, Placed) else {}), **options}
    return {name: merged[name] for name in OF_PODS if merged.get(name) not in (None, "")}


def _settings(options: Mapping[str, Any], written: Collection[str]) -> dict[str, Any]:
    """`written` are the keywords as the user has spelt them, so that an error can name those."""
    for option in options:
        if option.replace("_", "-") not in FIELDS:
            known = ", ".join(name for name in RunKeywords.__annotations__ if name not in KEYWORDS)
            raise PlanError(f"there is no argument {option!r}; there are {known}")
    try:
        old = {KEYWORDS[name]: name for name in written if name in KEYWORDS}
        return read_settings(
            "", {old.get(option, option): _plain(value) for option, value in options.items()}
        )
    except PlanError as error:
        raise PlanError(str(error).removeprefix(": ")) from None


def _plain(value: object) -> object:
    """As it would be in a plan file."""
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return [_plain(item) for item in value] if isinstance(value, list | tuple) else value


def _system(system: Any) -> Any:
    """A class that is no `Database` is that of an object inside a single node."""
    if issubclass(class_of(system), Database):
        return system
    if not isinstance(system, type):
        raise PlanError(f"system is {system!r}; it is a name, a Service, a Database, or a class")
    try:
        return Service(system)
    except ValueError as error:
        raise PlanError(str(error)) from None


def _workload(workload: Any) -> Any:
    if isinstance(workload, type) and issubclass(workload, Workload):
        return workload()
    if not (workload is None or isinstance(workload, Workload) or is_own_client(workload)):
        raise PlanError(f"workload is {workload!r}; it is a name, a Scenario or a Workload")
    return workload


def _model(model: object) -> Model | None:
    if model is None or isinstance(model, Model):
        return model
    if not isinstance(model, str):
        raise PlanError(f"model is {model!r}; it is the name of a model or a Model")
    try:
        return model_named(model)
    except ValueError as error:
        raise PlanError(str(error)) from None


def _skipped(given: Any, has_faults: bool, *owners: object) -> tuple[str, ...]:
    if given and has_faults:
        raise PlanError("faults already names all faults of the run, so leave out skip_faults")
    own = [fault.name for owner in owners for fault in declared_faults(class_of(owner))] if given else []
    return _among("skip_faults", given, (*BUILT_IN_FAULTS, *own))


def _among(option: str, given: Any, allowed: Sequence[str]) -> tuple[str, ...]:
    names = _listed(option, given.replace(",", " ").split() if isinstance(given, str) else given)
    for name in names:
        if name not in allowed:
            raise PlanError(f"{option} has {name!r}; allowed: {', '.join(allowed)}")
    return names


def _listed(name: str, values: Any) -> tuple[Any, ...]:
    if isinstance(values, str) or not hasattr(values, "__iter__"):
        raise PlanError(f"{name} is {values!r}; it is a list: [{values!r}]")
    return tuple(values)


def seconds_of(name: str, value: Time) -> float:
    """Raises `PlanError` unless the value is a time of more than 0 seconds."""
    return positive_seconds(name, value, PlanError)
