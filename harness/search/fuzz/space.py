"""What a search may try on a system. The base class chooses at random among settings that any system has."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final

from stormcellar.checkers.ladder import EVENTUAL, LEVELS, LINEARIZABLE
from stormcellar.checkers.transactions.models import MODELS, REAL_TIME
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled, uniform_int
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.fuzz.rules import Rule, delay_ms, without

INJECTIONS_MAX: Final = 40
"""Of all faults together, as clients send as fast as they can before each."""
FAULT_S: Final = 2.0
"""At most one fault is chosen for each such time, as a run goes on until all have had an effect."""
DELAYS_PER_TIMEOUT: Final = 10
"""An operation takes several messages, so its timeout must leave room for this many delays."""
CONCURRENCIES: Final = (3, 10, 20)
OF_LIBRARY: Final = ("revisions", "expiry", "watch", "stale-reads", "incr", "read-model", "backup")
"""The workloads that need more than the operations of a `Client`."""
WORKLOADS: Final = tuple(
    [name for name in catalog.WORKLOADS if not name.startswith("txn-") and name not in OF_LIBRARY]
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
    operations_max: ClassVar[int] = 500
    """The most operations before the time limit, so that a run takes a few seconds."""
    first_runs: ClassVar[int] = 0
    """The number of runs that are not left to chance. If there are any, the search must also check each
    operation and each fault, because it makes too few runs to rely on their number."""
    tries_per_run: ClassVar[float] = 1 / 4
    """The aimed tries at the steps of the nodes, in a search that is limited by its number of runs."""
    usual_s: ClassVar[float] = 60.0
    """The time of `harness fuzz`, unless the user limits it."""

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

    def proposal(self, number: int, seed: int) -> dict[str, Any]:
        """The settings for the run with this number, counted from 0. Those in `given` replace them."""
        chosen = {name: choice(fork(seed, name), values) for name, values in self.options.items()}
        chosen |= {name: _pairs(values, fork(seed, name)) for name, values in self.pairs.items()}
        chosen = {name: value for name, value in chosen.items() if name not in self.fixed}
        return (
            chosen
            | self.workload_and_level(seed)
            | {"faults": some_faults(self.supported, fork(seed, "faults"))}
        )

    def levels(self) -> Sequence[str]:
        return tuple(self.usual.promises) or (self.usual.level,)

    def workload_and_level(self, seed: int) -> dict[str, str]:
        return {
            "level": choice(fork(seed, "level"), self.levels()),
            "workload": choice(fork(seed, "workload"), WORKLOADS),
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
        if self.usual.min_operations:
            rules.append(Rule(lambda plan: bool(plan.faults), {"faults": lambda _: ()}))
        return rules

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
    if {plan.promises.get(level, level) for level in plan.levels} == {LINEARIZABLE}:
        return True
    return plan.workload in (BY_PROMISES if plan.promises else AT_ALL_LEVELS)


def _meets_expectation(plan: Plan, level: str) -> bool:
    """Whether the level promises as much as `--expect` demands. A level below linearizability keeps the
    isolation of transactions, but not their order in real time."""
    promise = plan.promises.get(level, level)
    if not plan.expect or promise == LINEARIZABLE:
        return True
    if plan.expect in LEVELS:
        return LEVELS.index(promise if promise in LEVELS else EVENTUAL) <= LEVELS.index(plan.expect)
    return plan.expect in MODELS and MODELS[plan.expect].order != REAL_TIME


def _pairs(values: Mapping[str, tuple[str, ...]], seed: int) -> tuple[str, ...]:
    chosen = {name: choice(fork(seed, name), allowed) for name, allowed in values.items()}
    return tuple([f"{name}={value}" for name, value in chosen.items() if value])


def some_faults(supported: Sequence[str], seed: int) -> tuple[str, ...]:
    """Any number of the `supported` faults, each with all its kinds or targets, or with one, which
    may have an amount. At most one fault destroys copies: each leaves a good one, two together might not.
    Kinds that make a node forget are left out, because no system promises to survive them."""
    names = shuffled(seed, supported)[: uniform_int(fork(seed, "number"), len(supported) + 1)]
    faults = [name for name in names if name not in catalog.FAULTS]  # the user's own
    names = [name for name in names if name in catalog.FAULTS]
    losing = [name for name in names if catalog.FAULTS[name].loses_copies]
    for name in [name for name in names if name not in losing[1:]]:
        kinds = catalog.FAULTS[name].kinds
        forgetting = catalog.FAULTS[name].forgetting
        survivable = tuple([kind for kind in kinds if kind not in forgetting])
        kind = choice(fork(seed, name), kinds[""].targets if "" in kinds else survivable)
        forms = [f"{name}:{kind}"] if forgetting else [name, f"{name}:{kind}"]
        if amount := (kinds.get(kind) or kinds[""]).amount:
            forms.append(f"{name}:{kind}={amount.draw(fork(seed, f'{name} amount'))}")
        faults.append(choice(fork(seed, f"{name} or kind"), forms))
    return tuple(faults)
