"""What a search may try on the bundled store."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, ClassVar, Final

from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.fuzz.rules import Remedy, Rule, delay_ms, without
from stormcellar.harness.search.fuzz.space import AT_ALL_LEVELS, CONCURRENCIES, Space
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


class StoreSpace(Space):
    options: ClassVar = {**Space.options, "replication": (3, 3, 3, 5), "repair": ("all", "majority")}
    pairs: ClassVar = {
        **Space.pairs,
        "set": {
            "commit": ("", "two-phase"),
            "gossip": ("", "", "", "false"),
            "scrub": ("", "", "", "false"),
            "hints": ("", "", "", "false"),
            "compare": ("", "", "", "false"),
        },
    }
    operations_max = 2000

    def proposal(self, number: int, seed: int) -> dict[str, Any]:
        """A subclass of the store may have other settings, and need not work with a majority."""
        own = () if self.usual.system == Plan().system else ("repair", "set")
        return {name: value for name, value in super().proposal(number, seed).items() if name not in own}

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
        slow, to compete, or to lose a message."""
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
        store = self.definition.create_system(self.usual.system, self.usual.set)
        applies = {
            TWO_PHASE: store.commit == "two-phase",
            NO_HINTS: not store.hints,
            NO_COMPARISON: not store.compare,
        }
        return {setting for setting in applies if applies[setting]}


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
