"""What a search may try on a system. The base class chooses at random among settings that any system has."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, ClassVar, Final

from msgspec.structs import replace

from stormcellar.checkers.ladder import EVENTUAL, LEVELS, LINEARIZABLE
from stormcellar.checkers.model_names import READ_AFTER_WRITE
from stormcellar.checkers.transactions.models import MODELS, REAL_TIME
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled, uniform_int
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.store_rules import store_rules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import NODES_MAX, Plan, PlanError, node_names
from stormcellar.harness.core.plan.sizes import KIB, MIB
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.clients import TransactionalClient
from stormcellar.harness.definitions.database.database import Option
from stormcellar.harness.definitions.database.large_values import LargeValues, large_values_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.data_options import can_preload
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import FULL_RATE
from stormcellar.harness.one_run.assembly.survival import is_survived, unpromised
from stormcellar.harness.search.fuzz.data_sizes import DataBudget
from stormcellar.harness.search.fuzz.rules import Rule, delay_ms, without
from stormcellar.harness.search.fuzz.settings import Settings, Variant, deciding, variants
from stormcellar.harness.search.phase import Budget

DISK_DELAYS_MS: Final = (20, 500, 2000)
"""The amounts of `disk:slow` besides its default. The last outlasts most timeouts of elections."""
INJECTIONS_MAX: Final = 40
"""Of all faults together, as clients send as fast as they can before each."""
FAULT_S: Final = 2.0
"""At most one fault is chosen for each such time, as a run goes on until all have had an effect."""
DELAYS_PER_TIMEOUT: Final = 10
"""An operation takes several messages, so its timeout must leave room for this many delays."""
BEHAVIOURS_MAX: Final = 4
OF_WHOLE_VALUES: Final = ("register", "kv")
"""In the other workloads, a request or a response has many values, whose sizes would add up."""
VALUE_BYTES_PER_S: Final = 16 * MIB
PRELOADED_KEYS_MAX: Final = 500
PRELOADED_BYTES_MAX: Final = 16 * MIB
CONCURRENCIES: Final = (3, 10, 20)
OF_LIBRARY: Final = ("revisions", "expiry", "watch", "stale-reads", "incr", "read-model", "backup")
"""The workloads that need the library of the bundled store. A `Client` may offer `watch` in another way."""
OF_FEW_CLIENTS: Final = ("stream-txn",)
"""These only take part if the client has their operations, so the seeds of other systems stay the same."""
WORKLOADS: Final = tuple(
    [
        name
        for name in catalog.WORKLOADS
        if not name.startswith("txn-") and name not in (*OF_LIBRARY, *OF_FEW_CLIENTS, DUMPS)
    ]
)
"""Without those that have two names."""
AT_ALL_LEVELS: Final = ("kv", "set", "set-full", "counter", "cart")
"""The workloads that every level must pass."""
BY_PROMISES: Final = (*AT_ALL_LEVELS, "register", "list-append", "rw-register")
"""Those that a `Database` must pass: they are judged by what its level promises."""


class Space:
    """`usual` is the plan without any random choice, and `given` has the settings that the user has fixed.
    `supported` are the faults that the cluster has and the user has not left out."""

    options: ClassVar[Mapping[str, tuple[Any, ...]]] = {
        "nodes": tuple(map(node_names, (3, 4, 5, 7))),
        "time_limit_s": (5.0, 10.0, 30.0),
        "fault_interval_s": (0.5, 2.0, 5.0, 10.0),
        "rate": (50.0, 100.0, 200.0),
        "concurrency": CONCURRENCIES,
    }
    """The values of each setting, by the field of `Plan`."""
    pairs: ClassVar[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
        "world": {
            "latency": ("", "", "0", "3"),
            "jitter": ("", "", "0", "3"),
            "loss": ("", "", "0.01", "0.02"),
            "duplicate": ("", "", "0.1", "0.5"),
            "order": ("", "drawn"),
            "unsynced": ("", "lost", "torn"),
        },
    }
    """The settings of the form NAME=VALUE. An empty value leaves the name as it is."""
    related: ClassVar[tuple[str, ...]] = ()
    """The settings that were chosen to fit each other. A run that is like another one has all or none of
    them in common with it."""
    operations_max: ClassVar[int] = 500
    """The most operations before the time limit, so that a run takes a few seconds."""
    first_runs: ClassVar[int] = 0
    """The number of runs that are not left to chance. If there are any, the search must also check each
    operation and each fault, because it makes too few runs to rely on their number."""
    tries_per_run: ClassVar[float] = 1 / 4
    """The aimed tries at the steps of the nodes, in a search that is limited by its number of runs."""
    usual_budget: ClassVar[Budget] = Budget(processor_s=120)
    """The budget of `harness fuzz`, unless the user gives one. It does not depend on the clock, so that a
    busy machine does not pass after a few runs."""

    def __init__(
        self, usual: Plan, given: Mapping[str, Any], supported: Sequence[str], definition: Definition
    ) -> None:
        self.usual = usual
        self.given = given
        self.supported = supported
        self.definition = definition
        self.fixed = usual.defaults.keys() | given.keys()
        """The settings that the user or the system's own defaults have decided."""

    @property
    def owed_faults(self) -> Sequence[str]:
        """The faults that the first runs go through."""
        return ()

    @cached_property
    def system(self) -> Any:
        """The system with the settings that the user has given."""
        return self.definition.create_system(self.usual.system, self.usual.set)

    @cached_property
    def search_nodes(self) -> Sequence[int]:
        """The sizes of the cluster that the description lets a search choose, if any. Raises `PlanError`."""
        counts = getattr(self.system, "search_nodes", ())
        if not isinstance(counts, list | tuple) or not all(
            each in range(1, NODES_MAX + 1) for each in counts
        ):
            allowed = f"a list of numbers from 1 to {NODES_MAX}, as in [3, 5]"
            raise PlanError(f"--system: its search_nodes is {counts!r}; allowed: {allowed}")
        return counts

    @property
    def has_peers(self) -> bool:
        """Whether it may be a database whose nodes talk to each other. The statements that an application
        sends to its database have a planner of their own."""
        is_application = getattr(self.system, "queried", ()) or getattr(self.system, "servers", ())
        return len(self.usual.nodes) > 1 and not is_application

    @property
    def needs_aimed_tries(self) -> bool:
        """Whether the steps of its nodes also fail one by one, beside the random runs."""
        return True

    @property
    def takes_settings(self) -> bool:
        """Whether a search may choose settings of the system. Those of an instance are all fixed."""
        return self.definition.system is None or isinstance(self.definition.system, type)

    def survives(self, fault: str) -> bool:
        """Whether the system promises that with any settings that the search may choose."""
        workload = self.given.get("workload", "")
        return any(is_survived(variant.system, fault, workload) for variant in self._variants)

    @property
    def owns_nodes(self) -> bool:
        return catalog.kind_of(self.usual).owns_nodes

    @cached_property
    def _open_settings(self) -> dict[str, Sequence[Option]]:
        taken = {setting.partition("=")[0] for setting in self.usual.set}
        if not self.owns_nodes:
            taken.update(getattr(self.system, "server_settings", ()))
        declared = lookup.search_settings(self.system) if self.takes_settings else {}
        return {name: values for name, values in declared.items() if name not in taken}

    @cached_property
    def _deciding_settings(self) -> dict[str, Sequence[Option]]:
        return deciding(self.system, self._open_settings, self._with_settings)

    @cached_property
    def _variants(self) -> list[Variant]:
        """Servers that somebody else runs keep the configuration that the user has given them."""
        if not self._deciding_settings or not self.owns_nodes:
            return [Variant({}, self.system)]
        return variants(self._deciding_settings, self._with_settings)

    def _with_settings(self, settings: Settings) -> object:
        texts = [lookup.as_setting(name, value) for name, value in settings.items()]
        return self.definition.create_system(self.usual.system, (*self.usual.set, *texts))

    def _surviving(self, plan: Plan) -> list[Variant]:
        """The variants that promise to survive all faults of the plan."""
        return [variant for variant in self._variants if not unpromised(variant.system, plan)]

    def varied_behaviours(self, plan: Plan, seed: int) -> tuple[str, ...]:
        """A random few of those behaviours of the client that matter to the plan's workload. Damage needs
        large values, so that it finds old blocks, and at full speed they would fill the disk."""
        if "behaviours" in self.fixed or not behaviours_of(self.system) or not self._uses_client:
            return ()
        declared = behaviours_of(self.definition.create_system(plan.system, plan.set))
        names = [name for name, behaviour in declared.items() if behaviour.is_for(plan.workload)]
        count = choice(fork(seed, "count"), range(min(len(names), BEHAVIOURS_MAX) + 1))
        chosen = set(shuffled(seed, names)[:count])
        large = {name for name in names if isinstance(declared[name], LargeValues)}
        if plan.rate >= FULL_RATE:
            chosen -= large
        elif any(spec.name == "files" for spec in plan.fault_specs):
            chosen |= large
        return tuple(sorted(chosen))

    def data_budget(self, plan: Plan) -> DataBudget | None:
        """None if the run is to get no data. Only a description with `LargeValues` has said that it can take
        them. The values must not overload the system at the plan's rate."""
        if plan.workload not in OF_WHOLE_VALUES or plan.namespaces:
            return None
        if "quorums" in plan.offers:
            size = store_rules().value_limits(plan).size_max
        else:
            declared = large_values_of(self.definition.create_system(plan.system, plan.set))
            if declared is None or not (declared.is_for(plan.workload) and self._uses_client):
                return None
            size = (declared.limit_kib or declared.size_kib) * KIB
        size = min(size, round(VALUE_BYTES_PER_S / plan.rate))
        return DataBudget(size, PRELOADED_KEYS_MAX if can_preload(plan) else 0, PRELOADED_BYTES_MAX)

    @cached_property
    def _uses_client(self) -> bool:
        """A scenario or a test's own functions take the place of the system's `Client`."""
        if not self.definition.given and ":" not in self.usual.workload:
            return True
        return catalog.asked_for(self.usual, self.definition)[0].functions is None

    def varied_settings(self, plan: Plan, seed: int) -> tuple[str, ...]:
        """Random values for those of the system's `search_settings` that the plan leaves open, with which it
        survives the plan's faults. Raises `PlanError` if they are declared wrongly."""
        if not self.takes_settings:
            return ()
        taken = {setting.partition("=")[0] for setting in plan.set}
        declared = self._open_settings
        defaults = lookup.settings_of(type(self.system))
        values = {name: choice(fork(seed, f"setting {name}"), declared[name]) for name in declared}
        if self._deciding_settings:
            values = {name: value for name, value in values.items() if name not in self._deciding_settings}
            values |= choice(fork(seed, "variant"), self._surviving(plan) or self._variants).settings
        changed = {name: value for name, value in values.items() if value != defaults[name]}
        return tuple([lookup.as_setting(name, value) for name, value in changed.items() if name not in taken])

    def proposal(self, number: int, seed: int, attempt: int = 0) -> dict[str, Any]:
        """The settings for the run with this number, counted from 0. Those in `given` replace them.
        `attempt` counts the earlier proposals for this run, none of which fitted the given settings."""
        chosen = {name: choice(fork(seed, name), values) for name, values in self.options.items()}
        chosen |= {name: _pairs(values, fork(seed, name)) for name, values in self.pairs.items()}
        chosen = {name: value for name, value in chosen.items() if name not in self.fixed}
        if self.search_nodes:
            chosen["nodes"] = node_names(choice(fork(seed, "nodes"), self.search_nodes))
        return (
            chosen
            | self.workload_and_level(seed)
            | {"faults": some_faults(self.supported, fork(seed, "faults"))}
        )

    def levels(self) -> Sequence[str]:
        return tuple(self.usual.promises) or (self.usual.level,)

    def workload_and_level(self, seed: int) -> dict[str, str]:
        may_watch = not catalog.kind_of(self.usual).shares_data(self.usual)  # that workload compacts
        watches = ["watch"] if may_watch and "poll_watch" in self.usual.operations else []
        operations = set(self.usual.operations)
        further = [name for name in OF_FEW_CLIENTS if operations >= set(catalog.WORKLOADS[name].ways[0])]
        return {
            "level": choice(fork(seed, "level"), self.levels()),
            "workload": choice(fork(seed, "workload"), [*WORKLOADS, *watches, *further]),
        }

    def rules(self) -> list[Rule]:
        """The combinations under which a correct system would fail, or a run could not check anything."""
        rules = [
            Rule(
                lambda plan: not _must_pass(plan),
                {"workload": None, "level": None},
                "--workload {plan.workload} may fail at --level {plan.level}: give both",
            ),
            without(
                "world", lambda plan, text: DELAYS_PER_TIMEOUT * delay_ms(text) > 1000 * plan.op_timeout_s
            ),
        ]
        if strong := [level for level in self.levels() if _meets_expectation(self.usual, level)]:
            rules.append(
                Rule(lambda plan: not _meets_expectation(plan, plan.level), {"level": lambda _: strong[0]})
            )
        if getattr(self.system, "survives", None):
            rules.append(without("faults", lambda plan, fault: not self._is_survived(plan, fault, "")))
            unfit = without("faults", lambda plan, fault: not self._is_survived(plan, fault, plan.workload))
            rules.append(Rule(self._needs_other_workload, {"workload": None, **unfit.remedies}))
        if getattr(getattr(self.system, "client", None), "add", None) is TransactionalClient.add:
            rules.append(Rule(_may_lose_additions, {"workload": None}))
        if self.usual.min_operations:
            rules.append(Rule(lambda plan: bool(plan.faults), {"faults": lambda _: ()}))
        return rules

    def _is_survived(self, plan: Plan, fault: str, workload: str) -> bool:
        return bool(self._surviving(replace(plan, faults=(fault,), workload=workload)))

    def _needs_other_workload(self, plan: Plan) -> bool:
        return any(
            self._is_survived(plan, fault, "") and not self._is_survived(plan, fault, plan.workload)
            for fault in plan.faults
        )

    def within_budget(self, plan: Plan) -> dict[str, Any]:
        """New values for those settings of a proposal that would make its run take too long. Unlike the
        `rules`, these limits do not affect the verdict, so the settings of the user may exceed them."""
        most = int(plan.time_limit_s / FAULT_S)
        if self.usual.repair == "majority":  # which needs a fault
            most = max(1, most)
        faults = tuple(sorted(plan.faults[:most]))
        return {
            "rate": max(1.0, min(plan.rate, self.operations_max // plan.time_limit_s)),
            "fault_interval_s": max(plan.fault_interval_s, len(faults) * plan.time_limit_s / INJECTIONS_MAX),
            "faults": faults,
        }

    def finished(self, plan: Plan, workload: Workload) -> Plan:
        """The plan with the settings that depend on its workload."""
        return plan


def _must_pass(plan: Plan) -> bool:
    """Whether a violation would break the promise of the level."""
    if {plan.promises.get(level, level) for level in plan.levels} == {LINEARIZABLE} or plan.workload == DUMPS:
        return True
    return plan.workload in (BY_PROMISES if plan.promises else AT_ALL_LEVELS)


def _may_lose_additions(plan: Plan) -> bool:
    """A client that adds to a set by reading and then writing it needs an isolation without lost updates."""
    isolation = MODELS.get(plan.transactions)
    forbids_lost_updates = isolation is not None and isolation.implies(MODELS["snapshot-isolation"])
    return plan.workload in ("set", "set-full") and not forbids_lost_updates


def _meets_expectation(plan: Plan, level: str) -> bool:
    """Whether the level promises as much as `--expect` demands. A level below linearizability keeps the
    isolation of transactions, but not their order in real time."""
    promise = plan.promises.get(level, level)
    if not plan.expect or promise == LINEARIZABLE:
        return True
    if plan.expect == READ_AFTER_WRITE:
        return promise == plan.expect
    if plan.expect in LEVELS:
        return LEVELS.index(promise if promise in LEVELS else EVENTUAL) <= LEVELS.index(plan.expect)
    return plan.expect in MODELS and MODELS[plan.expect].order != REAL_TIME


def _pairs(values: Mapping[str, tuple[str, ...]], seed: int) -> tuple[str, ...]:
    chosen = {name: choice(fork(seed, name), allowed) for name, allowed in values.items()}
    return tuple([f"{name}={value}" for name, value in chosen.items() if value])


def some_faults(supported: Sequence[str], seed: int) -> tuple[str, ...]:
    """Any number of the `supported` faults. At most one of them destroys replicas, because each leaves a good
    one, but two together might not."""
    names = shuffled(seed, supported)[: uniform_int(fork(seed, "number"), len(supported) + 1)]
    faults = [name for name in names if name not in catalog.FAULTS]  # the user's own
    names = [name for name in names if name in catalog.FAULTS]
    losing = [name for name in names if catalog.FAULTS[name].loses_copies]
    return (*faults, *[in_some_form(name, seed) for name in names if name not in losing[1:]])


def in_some_form(name: str, seed: int) -> str:
    """The fault with all its kinds or targets, or with one, which may have an amount. Kinds that make a node
    forget are left out, because no system promises to survive them."""
    kinds = catalog.FAULTS[name].kinds
    forgetting = catalog.FAULTS[name].forgetting
    survivable = tuple([kind for kind in kinds if kind not in forgetting])
    kind = choice(fork(seed, name), kinds[""].targets if "" in kinds else survivable)
    forms = [f"{name}:{kind}"] if forgetting else [name, f"{name}:{kind}"]
    if name == "disk":  # its amount only refines the form, so that each seed keeps its kinds of faults
        form = choice(fork(seed, f"{name} or kind"), forms)
        delay_ms = choice(fork(seed, f"{name} amount"), (None, *DISK_DELAYS_MS))
        return f"{form}={delay_ms}" if form == "disk:slow" and delay_ms else form
    if amount := (kinds.get(kind) or kinds[""]).amount:
        forms.append(f"{name}:{kind}={amount.draw(fork(seed, f'{name} amount'))}")
    return choice(fork(seed, f"{name} or kind"), forms)
