"""What a search may try on the bundled store."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import cached_property
from typing import Any, ClassVar, Final, NamedTuple

from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.harness.bundled_store.padding import value_limits
from stormcellar.harness.core.generators.seeded import choice, fork, log_uniform
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.core.plan.sizes import MIB
from stormcellar.harness.search.fuzz.data_sizes import DataBudget
from stormcellar.harness.search.fuzz.rules import Remedy, Rule, delay_ms, without
from stormcellar.harness.search.fuzz.space import AT_ALL_LEVELS, CONCURRENCIES, VALUE_BYTES_PER_S, Space
from stormcellar.harness.search.fuzz.swarm import OUTAGES, STALL, few_faults, strikes
from stormcellar.levels import SLOPPY
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

WEAK_LEVELS: Final = ("one", "quorum", "all", "r=1,w=3", "r=3,w=1", "one,sloppy", "quorum,sloppy")
STORE_LEVELS: Final = (*WEAK_LEVELS, LINEARIZABLE, LINEARIZABLE, LINEARIZABLE)
"""The levels for the workloads that fit them all."""
STORE_WORKLOADS: Final = (
    *("kv", "set", "set-full", "counter", "cart") * 2,
    *("register", "list-append", "rw-register", "bank", "stream", "lock", "watch") * 2,
    *("queue", "sessions", "monotonic", "unique-ids", "revisions", "expiry", "stale-reads", "incr"),
    *("read-model", "backup"),
)
"""Each as often as its share. The workload is chosen before the level, because otherwise the few that fit all
levels would get most runs."""
INTERVAL_MIN_S: Final = 0.05
ATTEMPTS_PER_FAULT: Final = 5
"""If this many proposals with a fault have not fitted the user's settings, it is the next fault's turn."""
PROLONGED_RATE_MAX: Final = 100.0
"""The most operations a second in a run that may continue beyond its time limit."""
LEAVE: Final = "membership:leave"
TWO_PHASE: Final = "commit=two-phase"
NO_HINTS: Final = "hints=false"
NO_COMPARISON: Final = "compare=false"
FEW_CLIENTS: Final = min(CONCURRENCIES)
SHORT_TIMEOUT_S: Final = 0.5
OF_SINGLE_KEYS: Final = (*AT_ALL_LEVELS, "register")
"""The workloads that certainly have no transactions."""
SLOW_MS: Final = 3
"""Messages with this much delay make operations slow."""
PRELOADED_KEYS_MAX: Final = 600
"""More than a page of each kind of key."""
PRELOADED_BYTES_MAX: Final = 128 * MIB
"""Each kind of key alone can fill the queue of a link."""


class Pace(NamedTuple):
    """The ranges of a run's length, of its operations, and of the injections of each of its faults."""

    length_s: tuple[float, float]
    operations: tuple[int, int]
    injections: tuple[float, float]


ORDINARY: Final = Pace((1, 20), (100, 600), (2, 12))
CROWDED: Final = Pace((0.3, 3), (300, 800), (2, 12))
"""Without faults, only operations that overlap can go wrong."""
STALLING: Final = Pace((1, 5), (200, 800), (10, 50))
"""Stalls need many operations at once, rather than time."""
CHANGING: Final = Pace((6, 20), (100, 400), (3, 12))
"""A change of the members takes seconds, during which the clients continue at their rate."""
LASTING: Final = Pace((30, 45), (100, 300), (2.5, 3))
"""The other paces heal a fault before any long timeout has expired, so they never reach the code that gives
up or tries again."""


class StoreSpace(Space):
    """Each seed is a small world of its own. It has a few kinds of fault, and its length, its load and the
    rate of its faults each vary over orders of magnitude."""

    options: ClassVar = {
        "nodes": tuple(map(node_names, (3, 3, 3, 3, 3, 3, 4, 5, 5, 7))),
        "concurrency": (3, 6, 6, 10, 20),
        "replication": (3, 3, 3, 5),
        "repair": ("all",) * 5 + ("majority",),
    }
    pairs: ClassVar = {
        "world": {
            **Space.pairs["world"],
            "latency": ("", "", "", "", "0", "0", "0", "3"),
            "jitter": ("", "", "", "", "", "0", "3", "3"),
            "duplicate": ("", "", "", "", "0.1", "0.5"),
        },
        "set": {
            "commit": ("", "", "", "two-phase"),
            "gossip": ("", "", "", "false"),
            "scrub": ("", "", "", "false"),
            "hints": ("", "", "", "false"),
            "compare": ("", "", "", "false"),
        },
    }
    related = ("faults", "time_limit_s", "rate", "fault_interval_s")
    operations_max = 2000

    @property
    def needs_aimed_tries(self) -> bool:
        """The store's steps are so frequent that its random runs target them all, unless the user has chosen
        their faults."""
        return "faults" in self.given

    def proposal(self, number: int, seed: int, attempt: int = 0) -> dict[str, Any]:
        """A subclass of the store may have other settings, and need not work with a majority."""
        own: list[str] = []
        if self.usual.system != Plan().system:
            own = ["repair", "set"]
        elif not self.takes_settings:
            own = ["set"]
        available = [*self.supported, *strikes(self)]
        faults = few_faults(available, self.usual.seed + attempt // ATTEMPTS_PER_FAULT, fork(seed, "faults"))
        chosen = {**super().proposal(number, seed), **self._pace(faults, seed), "faults": faults}
        return {name: value for name, value in chosen.items() if name not in own}

    def _pace(self, faults: Sequence[str], seed: int) -> dict[str, float]:
        """The length of the run, and the rates of its operations and faults."""
        names = {FaultSpec.parse(fault).name for fault in self.given.get("faults", faults)}
        pace = _pace_for(names, seed)
        if pace is LASTING and TWO_PHASE in self._own_settings and TWO_PHASE not in self.usual.set:
            pace = ORDINARY  # no plan shows the settings of an instance, so its blocking would be judged
        time_limit_s = round(log_uniform(fork(seed, "time"), *pace.length_s), 1)
        if "time_limit_s" in self.fixed:
            time_limit_s = self.usual.time_limit_s
        elif "rate" in self.fixed:
            time_limit_s = min(time_limit_s, max(1.0, round(self.operations_max / self.usual.rate, 1)))
        operations = log_uniform(fork(seed, "operations"), *pace.operations)
        injections = log_uniform(fork(seed, "injections"), *pace.injections)
        chosen = {
            "time_limit_s": time_limit_s,
            "rate": float(max(1, round(operations / time_limit_s))),
            "fault_interval_s": max(INTERVAL_MIN_S, round(time_limit_s / injections, 2)),
        }
        return {name: value for name, value in chosen.items() if name not in self.fixed}

    def within_budget(self, plan: Plan) -> dict[str, Any]:
        """The proposal has made the other settings fit each other. But a run continues for seconds beyond its
        time limit if it ends with a majority, or if the fault `step` has not met its step yet."""
        rate = super().within_budget(plan)["rate"]
        if plan.repair != "all" or any(spec.name == "step" for spec in plan.fault_specs):
            rate = min(rate, PROLONGED_RATE_MAX)
        return {"rate": rate, "faults": tuple(sorted(plan.faults))}

    def varied_settings(self, plan: Plan, seed: int) -> tuple[str, ...]:
        """A sloppy write may exist as a hint only, and hints expire before the grace is over."""
        varied = super().varied_settings(plan, seed)
        if plan.level.endswith(SLOPPY):
            return tuple([setting for setting in varied if not setting.startswith("grace_s=")])
        return varied

    def data_budget(self, plan: Plan) -> DataBudget | None:
        """The workload's own values must neither overload the links, nor make the clients that compete for a
        key run out of time."""
        size, pads_workload = value_limits(plan)
        if pads_workload:
            values_per_s = max(plan.rate, 2 * plan.concurrency / plan.op_timeout_s)
            size = round(size * min(1, VALUE_BYTES_PER_S / MIB / values_per_s))
        elif "preload_keys" in self.fixed and not plan.preload_keys:
            return None
        return DataBudget(size, PRELOADED_KEYS_MAX, PRELOADED_BYTES_MAX)

    def levels(self) -> Sequence[str]:
        return STORE_LEVELS

    def workload_and_level(self, seed: int) -> dict[str, str]:
        workload = choice(fork(seed, "workload"), STORE_WORKLOADS)
        fits_all = "workload" in self.given or workload in AT_ALL_LEVELS
        return {
            "workload": workload,
            "level": choice(fork(seed, "level"), self.levels()) if fits_all else LINEARIZABLE,
        }

    def rules(self) -> list[Rule]:
        return [*super().rules(), *_rules_of_members(), *self._rules_of_protocols(), *self._rules_of_speed()]

    def _rules_of_protocols(self) -> list[Rule]:
        """Without the coordinator of a two-phase commit, or its data, keys stay locked. A sloppy write may
        exist as a hint only. The replicas of weak levels become equal by comparison."""
        return [
            self._against(TWO_PHASE, lambda plan: plan.repair != "all", repair=lambda _: "all"),
            self._against(TWO_PHASE, _changes_members, faults=_without_membership),
            self._against(NO_HINTS, lambda plan: plan.level.endswith(SLOPPY), level=None),
            self._against(NO_COMPARISON, lambda plan: plan.level != LINEARIZABLE, level=None),
        ]

    def _rules_of_speed(self) -> list[Rule]:
        """Operations run out of time if they are slow and many clients compete for their keys. A slow
        transaction also needs all of the usual timeout. With a very short one, no operation can afford to be
        slow, to compete, or to lose a message. Rebuilds of a read model always compete, so they cannot afford
        a slow network either."""
        is_hasty = self.usual.op_timeout_s < SHORT_TIMEOUT_S

        def is_slow(plan: Plan) -> bool:
            has_delays = any(delay_ms(condition) >= SLOW_MS for condition in plan.world)
            return has_delays or self._has(plan, TWO_PHASE) or plan.workload == "read-model"

        def must_be_fast(plan: Plan) -> bool:
            if is_hasty or ("concurrency" in self.fixed and plan.concurrency > FEW_CLIENTS):
                return True
            return plan.op_timeout_s < Plan().op_timeout_s and plan.workload not in OF_SINGLE_KEYS

        return [
            Rule(
                lambda plan: plan.concurrency > FEW_CLIENTS and (is_hasty or is_slow(plan)),
                {"concurrency": lambda _: FEW_CLIENTS},
            ),
            without("world", lambda plan, condition: delay_ms(condition) >= SLOW_MS and must_be_fast(plan)),
            without(
                "world",
                lambda plan, condition: delay_ms(condition) >= SLOW_MS and plan.workload == "read-model",
                "workload",
            ),
            without("set", lambda plan, setting: setting == TWO_PHASE and must_be_fast(plan)),
            Rule(lambda plan: plan.workload == "read-model" and must_be_fast(plan), {"workload": None}),
            without("world", lambda _, condition: is_hasty and condition.startswith("loss=")),
        ]

    def _against(self, setting: str, is_unfit: Callable[[Plan], bool], **others: Remedy | None) -> Rule:
        """A rule that a `setting` of the store must not occur in plans that are unfit for it."""
        return Rule(
            lambda plan: self._has(plan, setting) and is_unfit(plan),
            {"set": lambda plan: tuple([each for each in plan.set if each != setting]), **others},
        )

    def _has(self, plan: Plan, setting: str) -> bool:
        return setting in plan.set or setting in self._own_settings

    @cached_property
    def _own_settings(self) -> set[str]:
        """Read from the store itself, because a value has several spellings, and because an instance or a
        subclass has settings that no plan names."""
        store = self.system
        applies = {
            TWO_PHASE: store.commit == "two-phase",
            NO_HINTS: not store.hints,
            NO_COMPARISON: not store.compare,
        }
        return {setting for setting in applies if applies[setting]}


def _pace_for(faults: Collection[str], seed: int) -> Pace:
    if "membership" in faults:
        return CHANGING
    if STALL in faults:
        return STALLING
    if not OUTAGES.isdisjoint(faults):
        return choice(fork(seed, "outage"), (ORDINARY, LASTING))
    return ORDINARY if faults else CROWDED


def _rules_of_members() -> list[Rule]:
    """Each replica needs a node, also after one has left. A fault must leave enough replicas to restore what
    it destroys, and the members must stay for a run to end with a majority of them."""
    return [
        Rule(
            lambda plan: plan.replication > len(plan.nodes),
            {"replication": lambda plan: len(plan.nodes), "nodes": None},
        ),
        without(
            "faults",
            lambda plan, fault: fault == LEAVE and len(plan.nodes) <= plan.replication,
            "nodes",
            "replication",
        ),
        without(
            "faults", lambda plan, fault: min(plan.replication, len(plan.nodes)) < _replicas_needed(fault)
        ),
        Rule(
            lambda plan: plan.repair != "all" and _changes_members(plan),
            {"repair": lambda _: "all", "faults": None},
        ),
    ]


def _replicas_needed(fault: str) -> int:
    """A damaged record is repaired from one other replica, but a lost node from a majority of them."""
    spec = FaultSpec.parse(fault)
    if spec.name == "membership" and spec.kind not in ("join", "leave"):
        return 3
    return 2 if spec.name == "rot" else 1


def _changes_members(plan: Plan) -> bool:
    return any(spec.name == "membership" for spec in plan.fault_specs)


def _without_membership(plan: Plan) -> tuple[str, ...]:
    return tuple([fault for fault in plan.faults if FaultSpec.parse(fault).name != "membership"])
