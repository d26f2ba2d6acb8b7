"""The names of earlier releases, which give the same objects as today's: modules, their attributes, and
keywords.

The rest of the code uses only the current names. When you move or rename something, add its old name to a
table here.

`_stormcellar_old_names.py` loads this module when any program of the environment imports `harness.plugin` or
the like, even a program that never uses stormcellar. Simulated processes import it before the standard
library is replaced. So it imports little, a module or folder of the user's always wins, and the name of a
folder alone (`import store`) is not found.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import ModuleSpec

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from types import CodeType, ModuleType
    from typing import Any

ROOT = "stormcellar."
"""The names in the tables are relative to this."""
OLD_NAMES = frozenset({"store", "harness", "nemesis", "checkers", "workloads"})
"""The folders that were once packages of their own."""
MODULES = {
    "harness.agent_bundle": "harness.cluster.agent_bundle",
    "harness.aim.variations": "harness.aim.second_faults",
    "harness.api.aimed": "harness.api.search",
    "harness.analysis.fault_ledger": "harness.interfaces.fault_ledger",
    "harness.atomic_write": "harness.records.atomic_write",
    "harness.calls": "harness.interfaces.calls",
    "harness.catalog": "harness.assembly.catalog",
    "harness.client_functions": "harness.assembly.client_functions",
    "harness.cluster.hosts.agent_bundle": "harness.cluster.agent_bundle",
    "harness.cluster.node_config": "harness.bundled_store.node_config",
    "harness.cluster.programs": "harness.simulator.programs",
    "harness.cluster.sim": "harness.simulator.world",
    "harness.cluster.store_calls": "harness.bundled_store.calls",
    "harness.cluster.store_library": "harness.bundled_store.library",
    "harness.cluster.store_session": "harness.bundled_store.session",
    "harness.commands.repetition": "harness.one_run.repetition",
    "harness.defined_workload": "harness.assembly.defined_workload",
    "harness.definition": "harness.assembly.definition",
    "harness.fault": "harness.interfaces.fault",
    "harness.fault_ledger": "harness.interfaces.fault_ledger",
    "harness.fuzz.mutants": "harness.mutants.changes",
    "harness.fuzz.searches": "harness.mutants.trials",
    "harness.janitor": "harness.records.janitor",
    "harness.journey.differences": "checkers.serial.model",
    "harness.journey.judge": "checkers.serial.judge",
    "harness.journey.rows": "checkers.serial.changes",
    "harness.majority": "harness.runner.majority",
    "harness.moved": "old_names",
    "harness.own_workload": "harness.assembly.own_workload",
    "harness.plan": "harness.planning.plan",
    "harness.plan_defaults": "harness.assembly.plan_defaults",
    "harness.plan_file": "harness.planning.plan_file",
    "harness.plugin.chaos_run": "harness.plugin.fixtures",
    "harness.plugin.client_functions": "harness.assembly.client_functions",
    "harness.plugin.session": "harness.systems.function_session",
    "harness.recorded_plan": "harness.records.recorded_plan",
    "harness.repetition": "harness.one_run.repetition",
    "harness.report.performance": "harness.analysis.performance",
    "harness.report.summary": "harness.analysis.summary",
    "harness.run_dir": "harness.records.run_dir",
    "harness.run_plan": "harness.one_run.run_plan",
    "harness.settings": "harness.planning.settings",
    "harness.shrink.scripts": "harness.shrink.older_classes",
    "harness.shrink.search": "harness.shrink.older_classes",
    "harness.simulated": "harness.simulator.inside",
    "harness.simulator.world.cluster": "harness.bundled_store.sim.cluster",
    "harness.simulator.world.host": "harness.bundled_store.sim.host",
    "harness.simulator.world.session": "harness.bundled_store.sim.session",
    "harness.state": "harness.datastores",
    "harness.state.postgres_client": "harness.datastores.postgres.client",
    "harness.state.saved": "harness.datastores.base",
    "harness.systems.python_programs": "harness.simulator.python_programs",
    "harness.systems.store_session": "harness.bundled_store.session",
    "harness.traces.accesses": "harness.steps.accesses",
    "harness.traces.footprints": "harness.steps.footprints",
    "harness.traces.helpers": "harness.steps.helpers",
    "harness.traces.http_wire": "harness.steps.http_wire",
    "harness.traces.other_wire": "harness.steps.other_wire",
    "harness.traces.passwords": "harness.steps.passwords",
    "harness.traces.postgres_values": "harness.datastores.postgres.values",
    "harness.traces.postgres_wire": "harness.datastores.postgres.wire",
    "harness.traces.recording": "harness.steps.recording",
    "harness.traces.redis_accesses": "harness.datastores.redis.accesses",
    "harness.traces.redis_wire": "harness.datastores.redis.wire",
    "harness.traces.sql_accesses": "harness.datastores.sql_accesses",
    "harness.traces.sql_text": "harness.datastores.sql_text",
    "harness.traces.steps": "harness.steps.step",
    "harness.traces.wire": "harness.steps.wire",
    "harness.trial": "harness.one_run.trial",
    "harness.user_class": "harness.planning.user_class",
    "harness.workload": "harness.interfaces.workload",
    "store.core.data.levels": "levels",
    "store.die_with_parent": "die_with_parent",
    "store.interrupt": "interrupt",
    "systems.store_space": "harness.bundled_store.space",
}
"""The new name of each module or package that has moved, by its old name."""
ATTRIBUTES = {
    "checkers.history": {"History": "checkers.history:PairedHistory", "Operation": "checkers.history:OpPair"},
    "checkers.linear.search": {"Search": "checkers.linear.search:MemoizedSearch"},
    "checkers.operations": {"values_of": "checkers.older_functions"},
    "checkers.serial.changes": {"READS": "checkers.serial.facts", "Contents": "harness.journey.stage"},
    "checkers.serial.judge": {
        "Finding": "checkers.serial.findings",
        "LINES_MAX": "checkers.serial.findings",
        "NEXT_SECOND_S": "harness.journey.experiments",
        "SESSIONS": "checkers.serial.excuses",
    },
    "checkers.serial.model": {"describe": "checkers.serial.findings"},
    "checkers.stats": dict.fromkeys(
        (
            *("DECLINED_PREFIX", "EXCEPTION_PREFIX", "GARBLED_PREFIX", "NO_VALUE_PREFIX", "REFUSAL_PREFIX"),
            *("RAISE_OP_TIMEOUT", "SET_TIMEOUT"),
        ),
        "checkers.op_errors",
    ),
    "harness.analysis.analyze": {"save": "harness.report.save"},
    "harness.bundled_store.calls": {"as_caller": "harness.interfaces.store_rules"},
    "harness.bundled_store.space": {"USUAL": "harness.bundled_store.older_settings"},
    "harness.cluster.containers.engine": {"COMPOSE": "harness.cluster.containers.compose"},
    "harness.cluster.containers.nodes": {"SERVE_LIMIT_S": "harness.cluster.containers.cluster"},
    "harness.cluster.containers.project": {
        "of_file": "harness.cluster.containers.running_project",
        "running_project": "harness.cluster.containers.running_project",
    },
    "harness.cluster.membership": dict.fromkeys(
        (
            *("ASK_S", "CALM_S", "OWNER_LIMIT_S", "PAUSE_S", "ROLES", "SERVE_LIMIT_S"),
            *("Connect", "ask", "newest_layout", "roles_of"),
        ),
        "harness.bundled_store.operator",
    ),
    "harness.commands.compare": {"SIGNIFICANCE": "harness.compare.words"},
    "harness.datastores.postgres": {
        **dict.fromkeys(("PostgresContents", "PostgresState"), "harness.datastores.postgres.state"),
        "Table": "harness.datastores.postgres.rows",
    },
    "harness.datastores.postgres.wire": dict.fromkeys(
        ("BOOL", "NUMBERS"), "harness.datastores.postgres.values"
    ),
    "harness.datastores.redis": dict.fromkeys(
        ("RedisContents", "RedisState", "TIMEOUT_S", "Value"), "harness.datastores.redis.state"
    ),
    "harness.fuzz.draw": {
        **dict.fromkeys(
            ("AT_ALL_LEVELS", "BY_PROMISES", "CONCURRENCIES", "FAULT_S", "INJECTIONS_MAX", "WORKLOADS"),
            "harness.fuzz.space",
        ),
        **dict.fromkeys(
            ("LEAVE", "STORE_LEVELS", "STORE_WORKLOADS", "WEAK_LEVELS"),
            "harness.bundled_store.space",
        ),
        "USUAL": "harness.bundled_store.older_settings",
        "OF_STORE": "harness.fuzz.space:OF_LIBRARY",
        "_faults": "harness.fuzz.space:some_faults",
    },
    "harness.fuzz.single_run": {
        "FAILURES": "harness.one_run.trial",
        "summarized": "harness.one_run.trial",
        "violation": "harness.one_run.trial",
    },
    "harness.fuzz.campaign": {
        "POLL_S": "harness.search.loop",
        "on_dask": "harness.fuzz.remote.executor",
        "processes": "harness.search.player",
    },
    "harness.fuzz.search": {
        "Limits": "harness.search.phase:Budget",
        "Search": "harness.fuzz.search:RandomRuns",
    },
    "harness.aim.search": {"AimedSearch": "harness.aim.search:AimedTries", "THREADS": "harness.aim.planners"},
    "harness.api.search": {
        **dict.fromkeys(("AIMED_S", "DEFAULT_RUNS", "DEFAULT_S"), "harness.api.request"),
        "STEP_FAULTS": "harness.aim.planners",
        "shrunk": "harness.api.examiner",
    },
    "harness.aim.coverage": {"FORMAT": "harness.aim.unfinished"},
    "harness.api.memory": {"OTHER_SEEDS": "harness.search.reuse"},
    "harness.journey.declaration": {
        "HOLDS_S": "harness.journey.session",
        "HasState": "harness.journey.workload",
        "Parts": "harness.journey.workload",
    },
    "harness.journey.messages": {
        "OF_CONNECTION": "harness.journey.proxy",
        "TIMEOUT_S": "harness.journey.transports",
    },
    "harness.journey.recording": {
        "NO_PAGE": "harness.journey.messages",
        "RequestSummary": "harness.journey.survey",
        "Survey": "harness.journey.survey",
        "WATCH_S": "harness.journey.survey",
    },
    "harness.journey.workload": {"NAME": "harness.journey.checker", "survey_in": "harness.journey.checker"},
    "harness.one_run.tries": {"Kept": "harness.cluster.base:Rewinds"},
    "harness.maelstrom.operations": {"Operation": "harness.maelstrom.operations:RequestKind"},
    "harness.one_run.trial": {"Result": "harness.one_run.trial:Trial"},
    "harness.plugin.fixtures": {
        "ChaosCluster": "harness.api.options:Placed",
        "ChaosRun": "harness.api.result:Result",
    },
    "harness.service.arguments": {"time_limit": "duration:positive_seconds"},
    "harness.shrink.older_classes": {
        "Search": "harness.shrink.older_classes:Shrinker",
        **dict.fromkeys(
            ("AFTER_RACE_NS", "BEGINNING_S", "FEW_OPERATIONS", "RACES_MAX"), "harness.shrink.time_passes"
        ),
        **dict.fromkeys(("SMALLER_S", "TRIES_MAX"), "harness.shrink.predicates"),
        "ROUNDS_MAX": "harness.shrink.shrinker",
        "counterexample_of": "harness.shrink.smallest",
        "processor_time_s": "harness.one_run.processor_time",
    },
    "harness.shrink.smallest": {"STATEMENTS_FILE": "harness.report.explanation.text"},
    "harness.simulator.inside.files": {
        "keep_all": "harness.simulator.inside.durable",
        "lose_unsynced": "harness.simulator.inside.durable",
    },
    "harness.simulator.native.launcher": dict.fromkeys(
        ("ELF_64", "GO_MARK", "PT_INTERP"), "harness.simulator.native.binaries"
    ),
    "harness.simulator.programs.cluster": dict.fromkeys(
        ("CLIENTS_MODULE", "WORKLOAD_MODULES"), "harness.simulator.programs.starts"
    ),
    "harness.simulator.programs.process": {
        "START_NS": "harness.simulator.programs.member",
        "PATIENT": "harness.simulator.programs.member",
        "PATIENCE_NS": "harness.simulator.programs.member",
        "SERVICE_US": "harness.simulator.programs.member",
        "computed_line": "harness.simulator.programs.member",
    },
    "harness.simulator.world.disk": dict.fromkeys(
        ("DiskOptions", "SimDisk"), "harness.bundled_store.sim.disk"
    ),
    "store.cli.program": {"KILL_S": "store.cli.supervisor"},
    "store.net.address": {"is_loopback": "loopback"},
    "store.net.channel": {"dial": "dialing"},
}
"""By the current name of a module, what it no longer has. Each entry names the new module, followed by the
new name if that has changed, too. The module must call `keep_attributes`."""
KEYWORDS = {
    f"{name}_s": name
    for name in (
        "time_limit",
        "op_timeout",
        "fault_interval",
        "recovery_limit",
        "analysis_limit",
        "heal_after",
    )
}
"""The new name of each keyword of `stormcellar.run`, by its old one."""
TRIGGER = "_stormcellar_old_names"
IMPORT_SYSTEM = ("importlib", "importlib.util", "importlib._bootstrap", "_frozen_importlib")


class Finder:
    """Finds the modules that have moved. It also finds `stormcellar.X.Y` where a program imports `X.Y`,
    unless another finder knows that name."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.partition(".")[0] in OLD_NAMES and self._is_ours(name, path):
            return alias_spec(name, _current(ROOT + name))
        return alias_spec(name, new) if name.startswith(ROOT) and (new := _current(name)) != name else None

    def _is_ours(self, name: str, path: Sequence[str] | None) -> bool:
        parent = sys.modules.get(name.rpartition(".")[0])
        if parent is not None and parent.__name__.startswith("stormcellar."):
            return True
        if parent is not None and getattr(parent, "__file__", None) is not None:
            return False  # a package of the user's, which is complete; a folder without `__init__.py` is not
        specs = (finder.find_spec(name, path) for finder in sys.meta_path if not _is_for_old_names(finder))
        other = next((spec for spec in specs if spec is not None), None)
        if other is not None:
            return parent is None and _is_our_folder(other, name)
        return parent is not None or _is_for_submodule(name)


def _current(module: str) -> str:
    """Today's name of a module, also if only its package has moved."""
    old = module.removeprefix(ROOT)
    while old and old not in MODULES:
        old = old.rpartition(".")[0]
    return _current(ROOT + MODULES[old] + module.removeprefix(ROOT + old)) if old else module


def keep_attributes(module: str) -> None:
    """Lets a module still have its entries in `ATTRIBUTES`. Call it with `__name__`."""
    moved = ATTRIBUTES.get(module.removeprefix(ROOT), {})

    def find(name: str) -> Any:
        if name not in moved:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        home, _, new = moved[name].partition(":")
        return getattr(import_module(ROOT + home), new or name)

    vars(sys.modules[module])["__getattr__"] = find


def current_keywords(given: Mapping[str, Any]) -> dict[str, Any]:
    """Raises ValueError if a keyword has a value under both of its names."""
    found = {name: value for name, value in given.items() if name not in KEYWORDS}
    for old, new in KEYWORDS.items():
        if given.get(old) not in (None, ""):
            if found.get(new) not in (None, ""):
                raise ValueError(f"{new} and {old} are the same argument, so give only one of them")
            found[new] = given[old]
    return found


def alias_spec(old: str, new: str) -> ModuleSpec | None:
    """Returns a spec that imports the module `new` under the name `old`, or None if `new` does not exist."""
    from importlib.util import find_spec  # takes milliseconds

    found = find_spec(new)
    if found is None:
        return None
    return ModuleSpec(
        old,
        _Loader(found),  # type: ignore[arg-type]
        origin=found.origin,
        is_package=found.submodule_search_locations is not None,
    )


class _Loader:
    """Gives the module of the new name instead of a second copy."""

    def __init__(self, new: ModuleSpec) -> None:
        self._new = new

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(self._new.name)
        self._own_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self._own_spec  # the import system has replaced it with the old name's

    def get_code(self, name: str) -> CodeType | None:
        """For `python -m store`."""
        code: CodeType | None = self._new.loader.get_code(self._new.name)  # type: ignore[union-attr]
        return code


def _is_for_old_names(finder: object) -> bool:
    return getattr(finder, "__module__", None) in (__name__, TRIGGER)


def _is_our_folder(spec: ModuleSpec, name: str) -> bool:
    """Whether the module is that of this distribution, found in the working directory."""
    ours = os.path.join(os.path.dirname(__file__), name, "__init__.py")
    return spec.origin is not None and os.path.exists(spec.origin) and os.path.samefile(spec.origin, ours)


def _is_for_submodule(name: str) -> bool:
    """Whether the package `name` is imported on the way to one of its modules, or by `python -m`."""
    frame = sys._getframe(1)
    while frame.f_back is not None:
        frame = frame.f_back
        caller = frame.f_globals.get("__name__", "")
        if str(frame.f_locals.get("name", "")).startswith(f"{name}.") and caller in IMPORT_SYSTEM:
            return True
        if caller not in (__name__, TRIGGER, *IMPORT_SYSTEM):
            return caller in ("pkgutil", "runpy")
    return False


def install() -> None:
    """Called when the package is imported, and by the `.pth` file of older editable installs."""
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, Finder())
