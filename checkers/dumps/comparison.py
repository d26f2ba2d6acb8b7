"""Decides which differences between the dumps of a namespace count."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

import msgspec

from stormcellar.checkers.dumps.records import WHOLE_CLUSTER
from stormcellar.checkers.dumps.trees import Difference, differences, is_below, is_within
from stormcellar.checkers.history import NEMESIS, Op

Direction = Literal["grow", "shrink"]
GRACEFUL_STOPS: Final = ("stop", "restart-rolling")


class MayDiffer(msgspec.Struct, frozen=True):
    """An entry of `Database.may_differ` that only holds at times: `after` one of these faults, or
    `between_replicas`. For example, `MayDiffer("a crash empties unlogged tables", after=["kill"])`. With
    neither, it always holds.

    With `only="grow"`, a number may only rise, and a list or dict may only gain elements. `only="shrink"` is
    the opposite, and a number may go the other way by up to `slack`. Replicas have no order, so
    `between_replicas` allows any difference on a cluster, and leaves the direction to single nodes.

    With `nodes=3`, the faults of `after` must have struck three nodes, or all of a smaller cluster. That is
    for data which lives as long as one of its replicas does."""

    reason: str
    after: Collection[str] = ()
    between_replicas: bool = False
    only: Direction | None = None
    slack: float = 0
    nodes: int = 1


class Mismatch(NamedTuple):
    """A difference between two nodes. If both are the same, it is between an earlier dump and a later one."""

    difference: Difference
    node: str
    other: str


class Compared(NamedTuple):
    """`exempted` has the reason of each exemption that has allowed a difference, by its pattern."""

    mismatches: list[Mismatch]
    exempted: dict[str, str]


class Event(str):
    """The name of an operation of the nemesis. Without `nodes`, it may have struck any."""

    nodes: Collection[str] = ()


def event_of(op: Op) -> str:
    """The name of an operation of the nemesis. A graceful stop that has failed has ended in a kill."""
    has_failed = isinstance(op.value, dict) and op.value.get("bit") is False
    return "kill" if op.f in GRACEFUL_STOPS and has_failed else op.f


def events_in(history: Sequence[Op]) -> list[tuple[int, Event]]:
    """Each with its position. Often only the completion of an operation says which nodes it has struck."""
    ops = [(place, op) for place, op in enumerate(history) if op.process == NEMESIS]
    events = []
    for number, (place, op) in enumerate(ops):
        event = Event(event_of(op))
        for _, each in ops[number : number + 2]:
            if each.f == op.f and isinstance(each.value, dict):
                event.nodes = event.nodes or each.value.get("nodes") or ()
        events.append((place, event))
    return events


@dataclass
class Comparison:
    """`may_differ` has the exemptions by pattern. `faults_of` has the faults that each operation of the
    nemesis stands for, if they differ from its name. Unless the system `keeps_data`, only replicas are
    compared."""

    may_differ: Mapping[str, MayDiffer] = field(default_factory=dict)
    faults_of: Mapping[str, Collection[str]] = field(default_factory=dict)
    keeps_data: bool = True

    def mismatches(
        self, dumps: Mapping[str, Any], earlier: Mapping[str, Any], events: Collection[str]
    ) -> list[Mismatch]:
        return self.compare(dumps, earlier, events).mismatches

    def compare(
        self, dumps: Mapping[str, Any], earlier: Mapping[str, Any], events: Collection[str]
    ) -> Compared:
        """`earlier` are the dumps of the same resting data, if there are any, and `events` the operations of
        the nemesis so far. Where the replicas already differed then, a failover may rightly choose any."""
        due = {pattern for pattern, rule in self.may_differ.items() if self._is_due(rule, events, dumps)}
        is_cluster = len(dumps) > 1 or WHOLE_CLUSTER in dumps
        known = [each.difference.path for each in _between(earlier)]
        compared = Compared([], {})
        for mismatch in (*self._changes(dumps, earlier), *_between(dumps)):
            path = mismatch.difference.path
            allowing = {
                pattern: rule.reason
                for pattern, rule in self.may_differ.items()
                if is_below(path, pattern) and _allows(rule, mismatch, pattern in due, is_cluster)
            }
            compared.exempted.update(allowing)
            if not allowing and not any(path[: len(other)] == other for other in known):
                compared.mismatches.append(mismatch)
                known.append(path)
        return compared

    def _is_due(self, rule: MayDiffer, events: Collection[str], nodes: Collection[str]) -> bool:
        """Whether the faults that it needs have happened."""
        if not rule.after:
            return True
        struck: set[str] = set()
        for event in events:
            if any(fault in rule.after for fault in self.faults_of.get(event, (event,))):
                if not isinstance(event, Event) or not event.nodes:
                    return True
                struck.update(event.nodes)
        return len(struck) >= max(min(rule.nodes, len(nodes)), 1)

    def _changes(self, dumps: Mapping[str, Any], earlier: Mapping[str, Any]) -> Iterator[Mismatch]:
        for node in dumps:
            if self.keeps_data and node in earlier:
                for difference in differences(earlier[node], dumps[node]):
                    yield Mismatch(difference, node, node)


def _allows(rule: MayDiffer, mismatch: Mismatch, is_due: bool, is_cluster: bool) -> bool:
    if rule.between_replicas and is_cluster:
        return True
    if not is_due:
        return False
    if rule.only is None:
        return bool(rule.after) or not rule.between_replicas
    if mismatch.node != mismatch.other:  # each node's own change has its direction checked
        return True
    _, before, afterwards = mismatch.difference
    smaller, larger = (before, afterwards) if rule.only == "grow" else (afterwards, before)
    return is_within(smaller, larger, rule.slack)


def _between(dumps: Mapping[str, Any]) -> Iterator[Mismatch]:
    nodes = list(dumps)
    for other in nodes[1:]:
        for difference in differences(dumps[nodes[0]], dumps[other]):
            yield Mismatch(difference, nodes[0], other)
