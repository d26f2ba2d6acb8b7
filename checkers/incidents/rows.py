"""The facts from which the incidents are measured, and the row of each one. All times are in seconds, and
those that name a moment count from the start of the run."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import Struct

from stormcellar.checkers.history import Op

UNKNOWN: Final = "?"
"""Stands for a node that the history does not name."""


class InjectedFault(Struct, frozen=True):
    """One injection, whose invocation has this `index` in the history. It has struck its `nodes` at some time
    between `at_s` and `applied_s`, and was healed between `healing_s` and `healed_s`. The last three are None
    if that has not happened, and a fault without an undoing is never healed.

    The nodes in `away` cannot take part in writes, and those in `silent` cannot even respond. No message
    passes between two of the `sides` of a partition. A fault that `is_brief` is healed at once on purpose."""

    fault: str
    f: str
    index: int
    at_s: float
    applied_s: float | None = None
    healing_s: float | None = None
    healed_s: float | None = None
    nodes: tuple[str, ...] = ()
    away: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()
    sides: tuple[tuple[str, ...], ...] = ()
    is_brief: bool = False
    is_lasting: bool = True
    """False if it is over as soon as it is applied, as a rolling restart is."""
    unreachable: tuple[str, ...] = ()
    """The nodes that it cuts off from the clients."""
    stranded: tuple[str, ...] = ()
    """The killed nodes of which some program would have stayed down if we had not started it."""

    @property
    def from_s(self) -> float:
        """When it had certainly struck."""
        return self.at_s if self.applied_s is None else self.applied_s

    @property
    def until_s(self) -> float:
        """Until when it was certainly in force."""
        if self.healing_s is not None:
            return self.healing_s
        return float("inf") if self.is_lasting and self.applied_s is not None else self.from_s

    def separates(self, node: str, other: str) -> bool:
        """Whether `other` cannot have passed a request on to `node`."""
        return node in self.silent or any(node in side and other not in side for side in self.sides)


class LeaderSample(NamedTuple):
    """The nodes that the description has named as leaders, when it was asked at `at_s`."""

    at_s: float
    leaders: tuple[str, ...]


class HealthSample(NamedTuple):
    at_s: float
    node: str
    is_healthy: bool


class Observed(NamedTuple):
    """All that is known about a run. Each of the `shards` lists its nodes. `has_leader` is false for a system
    in which no node takes over from another, and `keeps_writes` is true if the workload is a set.

    If the caller knows which injections belong together, `beginnings_s` has the time at which each group
    begins, and each group gets exactly one row."""

    history: Sequence[Op]
    is_read_only: Callable[[Op], bool]
    shards: Sequence[Sequence[str]]
    injections: Sequence[InjectedFault] = ()
    leaders: Sequence[LeaderSample] = ()
    health: Sequence[HealthSample] = ()
    has_leader: bool = True
    keeps_writes: bool = False
    beginnings_s: Sequence[float] = ()
    interims: Sequence[int] = ()
    """The lengths of the history at which everything had been read back, before a further fault."""
    given_up_s: Sequence[float] = ()
    """The times at which the run had waited in vain, up to its limit, for the writes to continue."""

    def peers_of(self, nodes: Collection[str]) -> frozenset[str]:
        """The other members of their shards."""
        shards = [shard for shard in self.shards if not set(shard).isdisjoint(nodes)]
        return frozenset[str]().union(*shards).difference(nodes)


class Outage(Struct, frozen=True):
    """A time in which the clients wanted to write, and no write was acknowledged. Unless it `has_ended`, the
    clients have stopped writing first."""

    from_s: float
    until_s: float
    has_ended: bool = True

    @property
    def length_s(self) -> float:
        return round(self.until_s - self.from_s, 3)


class LeaderChange(Struct, frozen=True):
    """The `successor` was first seen in the place of the `leader` at `at_s`. It acknowledged its first write
    `took_s` after the fault, and both of them acknowledged writes for `two_leaders_s`."""

    at_s: float
    leader: str
    successor: str
    took_s: float | None = None
    two_leaders_s: float | None = None


class IncidentRow(Struct, frozen=True):
    """What has happened from `at_s` until `end_s`. A figure is None if the history cannot give it, and
    `unknown` then says what would supply it, under the name of the field. A figure that is None without such
    an entry does not apply, as the leaders of a system that has none.

    A row has no `injections` if no fault was near. It has several if they came without an acknowledged write
    in between, because nothing then tells their effects apart. `during` names the faults of earlier rows that
    were still in force."""

    at_s: float
    end_s: float
    injections: tuple[InjectedFault, ...] = ()
    during: tuple[str, ...] = ()
    outage_s: float | None = None
    """The longest time without an acknowledged write. It does not apply once the clients have stopped
    writing, as during the final reads."""
    outages: tuple[Outage, ...] = ()
    """All those of a second or more."""
    slowdown: float | None = None
    """The median latency of the writes during the faults, as a multiple of that outside of all incidents."""
    lost: int | None = None
    surely_lost: int = 0
    """The lost writes that are known to belong to this row, even if `lost` is unknown."""
    lost_here_or_later: int = 0
    """Those that may as well belong to a later row. Over all rows, both add up to the verdict's number."""
    leaders: tuple[str, ...] | None = None
    """The leader at the beginning, and each successor. With shards, each item names all leaders, as n1+n2."""
    changes: tuple[LeaderChange, ...] = ()
    back_s: float | None = None
    """The time from the beginning of the last healing until all nodes that had been away were back."""
    unknown: Mapping[str, str] = {}
    needs_operator: bool = False
    """Whether the outage lasts until somebody acts. It only ended because we started a node that its own
    policy had left down, so it has no `outage_s`."""

    @property
    def name(self) -> str:
        return ", ".join(dict.fromkeys(injection.fault for injection in self.injections)) or "no fault"

    @property
    def took_s(self) -> float | None:
        """That of the first change of the leader."""
        return self.changes[0].took_s if self.changes else None

    @property
    def two_leaders_s(self) -> float | None:
        spans_s = [change.two_leaders_s for change in self.changes if change.two_leaders_s is not None]
        return max(spans_s) if spans_s and len(spans_s) == len(self.changes) else None
