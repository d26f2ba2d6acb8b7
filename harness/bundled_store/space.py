"""What a search may try on the bundled store."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final

from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.harness.fuzz.space import AT_ALL_LEVELS, Space
from stormcellar.harness.generators.seeded import choice, fork
from stormcellar.harness.planning.plan import Plan
from stormcellar.levels import SLOPPY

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
"""Only possible if there are more nodes than copies of a key."""
USUAL: Final[Mapping[str, Callable[[Plan], bool]]] = {
    "commit": lambda plan: (
        plan.repair != "all" or any(spec.name == "membership" for spec in plan.fault_specs)
    ),
    "hints": lambda plan: plan.level.endswith(SLOPPY),
    "compare": lambda plan: plan.level != LINEARIZABLE,
}
"""Whether a plan needs the usual value of a setting. Without the coordinator of a two-phase commit, or its
data, keys stay locked. A sloppy write may exist as a hint only. The copies of weak levels become equal by
comparison."""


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
    slow = Space.slow | {"commit=two-phase", "read-model"}
    operations_max = 2000

    def proposal(self, number: int, seed: int) -> dict[str, Any]:
        """A subclass of the store may have other settings, and need not work with a majority."""
        own = () if self.usual.system == Plan().system else ("repair", "set")
        return {name: value for name, value in super().proposal(number, seed).items() if name not in own}

    def workload_and_level(self, seed: int) -> dict[str, str]:
        workload = choice(fork(seed, "workload"), STORE_WORKLOADS)
        fits_all = "workload" in self.given or workload in AT_ALL_LEVELS
        return {
            "workload": workload,
            "level": choice(fork(seed, "level"), STORE_LEVELS) if fits_all else LINEARIZABLE,
        }

    def fitting(self, plan: Plan) -> dict[str, Any]:
        settings = {text.partition("=")[0]: text for text in plan.set}
        changes_members = any(spec.name == "membership" for spec in plan.fault_specs)
        return super().fitting(plan) | {
            "replication": min(plan.replication, len(plan.nodes)),
            "repair": "all" if changes_members else plan.repair,  # members must stay for a majority
            "set": tuple(
                [text for name, text in settings.items() if name not in USUAL or not USUAL[name](plan)]
            ),
        }

    def possible_faults(self, plan: Plan) -> Sequence[str]:
        return [fault for fault in plan.faults if fault != LEAVE or len(plan.nodes) > plan.replication]
