"""The declaration of a fault, as the rest of the harness uses it.

`nemesis/` has one module for each fault, which declares its operations, its effects on the nodes and its
needs on hosts in these terms. The plan, the doctor, the clusters, the analysis and the live view name no
fault of their own.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import Any, Final, NamedTuple, Self

MAX_SKEW_S: Final = 2**18 / 1000
"""The largest random jump of a clock, unless the plan has another: a little over four minutes."""


class FaultSpec(NamedTuple):
    """One item of `--faults`: `NAME[:KIND[=AMOUNT][@TARGET]]`. A fault without kinds has its target as
    `kind`."""

    name: str
    kind: str | None = None
    amount: str | None = None
    target: str | None = None

    @classmethod
    def parse(cls, text: str) -> Self:
        name, colon, choice = text.partition(":")
        head, at, target = choice.partition("@")
        kind, equals, amount = head.partition("=")
        return cls(name, kind if colon else None, amount if equals else None, target if at else None)

    @property
    def choice(self) -> str | None:
        """The text after the colon."""
        if self.kind is None:
            return None
        amount = "" if self.amount is None else f"={self.amount}"
        return self.kind + amount + ("" if self.target is None else f"@{self.target}")

    def __str__(self) -> str:
        return self.name if self.kind is None else f"{self.name}:{self.choice}"


_OF_HISTORY_FORMAT: Final = frozenset(
    """
    kill start stop pause resume crash await-start restart-rolling restart-storm restart-start
    partition heal-partition cut-clients heal-clients packets packets-end step power-step
    power-off power-on power-stall power-stall-isolate disk-full disk-slow disk-mend rot
    files-flip files-truncate files-roll-back files-restore files-start stress-cpu stress-memory stress-end
    clock-bump clock-reset strobe strobe-end drift drift-end
    member-leave member-replace member-wipe members-restore
    """.split()  # noqa: SIM905 -- a list would take a line for each
)
"""The operations from whose names the readers of a history conclude the state of a node. A user's fault with
such a name is recorded under another one. Do not add to them, because stored histories have the user's faults
of all other names as they are."""


class OwnFault(NamedTuple):
    """A method that is marked with `@fault`. It belongs to the system, unless it is `of_scenario`. If it
    `exits`, it makes the node exit on purpose. If it `controls_nodes`, it or its `undo` asks for a
    `NodeControl`. One `at_rest` must not meet any change, and one that `needs_peers` can do nothing on a
    single node."""

    method: str
    undo: str = ""
    only_if_asked: bool = False
    of_scenario: bool = False
    exits: bool = False
    controls_nodes: bool = False
    at_rest: bool = False
    needs_peers: bool = False

    @property
    def name(self) -> str:
        return self.method.strip("_").replace("_", "-").lower()

    @property
    def injection(self) -> str:
        """The `f` of the operation that injects it."""
        return f"own-{self.name}" if self.name in _OF_HISTORY_FORMAT else self.name

    @property
    def healing(self) -> str:
        return f"end-{self.name}"

    @property
    def methods(self) -> tuple[str, ...]:
        return (self.method, self.undo) if self.undo else (self.method,)


class HostNeed(Enum):
    """A feature of a host that only some faults need. `harness doctor` checks it, and a cluster prepares
    it."""

    IPTABLES = auto()
    IPTABLES_STATISTIC = auto()
    NFTABLES = auto()
    HTB = auto()
    NETEM = auto()
    TRACER = auto()
    """A tracer for the node, which sees and delays its file calls and log lines."""
    STRACE = TRACER
    """Its name in earlier releases."""
    OWN_CLOCK = auto()
    """A wall clock that can be changed for the node alone."""
    OWN_DISK = auto()
    """A disk for the data directory of the node alone."""
    ALL_CALLS = auto()
    """A tracer that also sees writes, creations and opens."""
    BREAKPOINTS = auto()
    """A tracer that can stop the server in its own code, which only shows once the server runs."""


class Effect(Enum):
    """The effect of an injection on the nodes that its value names, from its completion until it is
    healed."""

    HARMLESS = auto()
    """The nodes serve as before."""
    COPY_LOST = auto()
    """As `HARMLESS`, but from then on one replica of each key may not have its data."""
    DOWN = auto()
    DAMAGED = auto()
    """As `DOWN`; after a restart the nodes may end at any time, when they find the damage."""
    PAUSED = auto()
    PARTITIONED = auto()
    """The value's `grudge` gives the nodes that each node does not hear."""
    CLIENTS_CUT = auto()
    """Clients cannot reach the nodes; their peers can."""
    READ_ONLY = auto()
    BRIEF = auto()
    """The effect is over when the operation completes."""
    DEGRADED = auto()
    """No operation is expected to succeed on any node."""


class Trait(Enum):
    """What a fault does to its nodes. A search builds its sequences of faults from this."""

    CUTS_OFF = auto()
    """They keep running, but cannot take part in changes."""
    FREEZES = auto()
    STOPS = auto()
    """They are down until the healing, and then recover from their disks."""
    LOSES_DATA = auto()
    RESTARTS = auto()
    """They run again when the injection is over."""
    UPGRADES = auto()
    DAMAGES = auto()
    TASK = auto()
    """It is one of the description's own, which may need a node that serves."""
    DISTURBS = auto()
    """They still take part, but slowly, unreliably or with a wrong clock."""
    DELAYS = auto()
    """Their threads run in an unusual order, which matters most under load or during other faults."""

    @property
    def leaves_behind(self) -> bool:
        """Whether the nodes have to catch up afterwards."""
        return self in (Trait.CUTS_OFF, Trait.FREEZES, Trait.STOPS, Trait.LOSES_DATA)


HARMLESS = frozenset({Effect.HARMLESS, Effect.COPY_LOST})
TAKES_AWAY: Final = frozenset({Effect.DOWN, Effect.PAUSED, Effect.PARTITIONED, Effect.READ_ONLY})
"""The effects after which the other nodes must do without these."""
AWAY: Final = "away"
"""The target of the injection after which only a majority is repaired."""

ALWAYS: Final = "always"
"""Stands for a fault in `Database.expected_exits`, if an exit needs none."""

CRASH: Final = "crash"
"""The operation that starts nodes again which have exited by themselves."""
AWAIT_START: Final = "await-start"
"""The operation that waits for nodes whose start an earlier operation could not wait for."""
STARTING: Final = "starting"
"""The key for those nodes in the value of the earlier operation."""
OF_SUPERVISOR: Final = (CRASH, AWAIT_START)
"""These operations react to what the nodes do, so no schedule has them."""

PROGRAM: Final = "program"
"""The key in the value of an injection that only affects one of a node's programs."""

ASKED: Final = "asked"
"""The key in the value of an injection for its item of `--faults`, if several ask for the same fault."""

SPARED: Final = "spared"
"""The key in the value of an injection at a role, for the nodes that the same fault has already struck."""

BRIEFLY: Final = "briefly"
"""The key in the value of an injection that is healed at once, so that nobody is expected to take over.
Reports show its text."""


def is_healed_at_once(value: Any) -> bool:
    """Whether this is the value of an injection that is healed at once, by us or by the nodes' manager.
    We do not hurry to start a server that its manager leaves down."""
    if stranded(value) - restarting(value):
        return False
    return isinstance(value, dict) and (BRIEFLY in value or bool(restarting(value)))


def stranded(value: Any) -> frozenset[str]:
    """The nodes of an injection of which some program would stay down until somebody starts it."""
    return frozenset(value.get("stranded", ()) if isinstance(value, dict) else ())


def restarting(value: Any) -> frozenset[str]:
    """The nodes of an injection that their own manager starts again, so that they do not stay away."""
    return frozenset(value.get("restarting", ()) if isinstance(value, dict) else ())


def is_partial(value: Mapping[str, Any]) -> bool:
    """Whether the injection with this value only strikes one program of its nodes, or some of their ports."""
    return PROGRAM in value or bool(value.get("ports"))


def asked_by(value: Any) -> str:
    """The item of `--faults` in the value of an injection, if it has one."""
    return str(value.get(ASKED, "")) if isinstance(value, dict) else ""


class RequestedFault(NamedTuple):
    """A fault that a run asks for.

    `begins`, `ends`: the `f`s of its operations that inject and that heal. `undone_by`: those of other faults
    that heal it as well, and whose evidence is about the other fault. `effects`: by `f`, of all operations
    but `ends`. `crashes`: it ends processes without warning, after which acknowledged data must still be
    readable. `choices`: the items of `--faults`, if several ask for this fault with different choices.
    `awaits_sync`: it waits for a write by itself, so clients need not rush before it. `exits`: the injections
    during which the nodes that they name may exit by themselves."""

    name: str
    begins: frozenset[str]
    ends: frozenset[str]
    undone_by: frozenset[str] = frozenset()
    effects: Mapping[str, Effect] = {}
    crashes: bool = False
    choices: tuple[str, ...] = ()
    awaits_sync: bool = False
    exits: frozenset[str] = frozenset()

    @property
    def operations(self) -> frozenset[str]:
        """The `f`s of all its operations."""
        return self.ends.union(self.effects)

    @property
    def is_harmless(self) -> bool:
        """Whether every node goes on serving."""
        return bool(self.effects) and HARMLESS.issuperset(self.effects.values())
