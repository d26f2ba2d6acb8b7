"""A replicated system with one log for each shard, which records what it has really done.

Followers copy their leader's log. A majority that has not heard from its leader elects the node with the most
recent log, as in Raft. Nothing here depends on the harness' own idea of leaders, failovers or losses.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any, NamedTuple
from zlib import crc32

from tests.support.replicated.design import Design

TICK_S = 0.1
FRESH_S = 1.0
"""A follower that has heard from its leader this recently counts as following it."""


@dataclass(eq=False)
class Entry:
    """A change, or the first entry of a new leader, which has no key."""

    epoch: int
    f: str = ""
    key: str = ""
    value: Any = None
    made_s: float = 0
    acknowledged_s: float = inf
    server: str = ""


class Read(NamedTuple):
    sent_s: float
    key: str
    shown: Sequence[Entry]


@dataclass(eq=False)
class Node:
    name: str
    leader: str
    """Empty while it knows none."""
    state: str = "up"
    life: int = 0
    """The number of its exits, each of which breaks its connections."""
    epoch: int = 1
    log: list[Entry] = field(default_factory=list)
    dropped: set[Entry] = field(default_factory=set)
    """The entries that it has on its disk, but no longer in its memory."""
    killed_s: float = 0
    ready_s: float = 0
    heard_s: float = 0
    copied_s: float = 0
    confirmed_s: float = 0
    """When it last led a majority."""
    elected_s: float = -inf
    rival_since_s: float = inf

    @property
    def leads(self) -> bool:
        return self.leader == self.name

    @property
    def position(self) -> tuple[int, int]:
        return self.log[-1].epoch if self.log else 0, len(self.log)

    def entries_of(self, key: str) -> list[Entry]:
        return [entry for entry in self.log if entry.key == key and entry not in self.dropped]


class System:
    """The attributes from `acknowledged` to `events` are its own record of the truth."""

    def __init__(self, design: Design) -> None:
        self.design = design
        names = design.node_names
        self.nodes = {name: Node(name, names[at % design.shards]) for at, name in enumerate(names)}
        self.shards = [list(self.nodes.values())[number :: design.shards] for number in range(design.shards)]
        self.now_s = 0.0
        self.acknowledged: list[Entry] = []
        self.reads: list[Read] = []
        self.damaged: list[Entry] = []
        """The acknowledged entries that a leader has dropped from its memory."""
        self.quick_restarts = 0
        """The number of leaders that were started right after their kill."""
        self.faulted_s = 0.0
        """When a fault was last injected or healed."""
        self.elections: list[tuple[float, str]] = []
        self.failbacks: list[tuple[float, str]] = []
        """When a deposed leader became the only one, because its successor has restarted as a follower."""
        self.dooms_s: dict[Entry, float] = {}
        """Since when each acknowledged entry has been missing at the elected leader."""
        self.events: list[tuple[float, str]] = []
        self._grudge: Mapping[str, Collection[str]] = {}

    def shard_of(self, key: str) -> int:
        return crc32(key.encode()) % self.design.shards

    def is_running(self, node: Node) -> bool:
        return node.state == "up" and self.now_s >= node.ready_s

    def is_linked(self, node: Node, other: Node) -> bool:
        is_cut = node.name in self._grudge.get(other.name, ()) or other.name in self._grudge.get(
            node.name, ()
        )
        return self.is_running(node) and self.is_running(other) and not is_cut

    def is_following(self, node: Node) -> bool:
        return self.now_s - node.heard_s < FRESH_S

    def claimants(self, shard: int) -> list[Node]:
        return [node for node in self.shards[shard] if node.leads and self.is_running(node)]

    def winner(self, shard: int) -> str:
        """The leader of the latest epoch that any running node knows of, or nothing."""
        known = [(node.epoch, node.leader) for node in self.shards[shard] if self.is_running(node)]
        return max(known, default=(0, ""))[1]

    def note(self, event: str) -> None:
        self.events.append((self.now_s, event))

    # Time ------------------------------------------------------------------------------------------

    def advance(self, until_s: float) -> None:
        while self.now_s + TICK_S <= until_s:
            self.now_s += TICK_S
            for members in self.shards:
                for node in members:
                    if node.leads and self.is_running(node):
                        self._lead(node, members)
                for node in members:
                    if not node.leads and self.now_s - node.heard_s > self.design.timeout_s:
                        self._stand(node, members)

    def _lead(self, leader: Node, members: Sequence[Node]) -> None:
        for node in members:
            is_behind = node.epoch < leader.epoch or (node.epoch == leader.epoch and not node.leader)
            if is_behind and self.is_linked(leader, node):
                self._meet_successor(node, leader)
        followers = self._followers(leader, members)
        for node in followers:
            node.heard_s = self.now_s
            if self.design.waits_s or self.now_s - node.copied_s >= self.design.lag_s:
                self._copy(leader, node)
        if is_majority(1 + len(followers), members):
            leader.confirmed_s = self.now_s

    def _followers(self, leader: Node, members: Sequence[Node]) -> list[Node]:
        return [
            node
            for node in members
            if node is not leader
            and (node.leader, node.epoch) == (leader.name, leader.epoch)
            and self.is_linked(leader, node)
        ]

    def _copy(self, leader: Node, follower: Node) -> None:
        follower.log, follower.copied_s = list(leader.log), self.now_s

    def _meet_successor(self, node: Node, successor: Node) -> None:
        node.rival_since_s = min(node.rival_since_s, self.now_s)
        if node.leads and self.now_s - node.rival_since_s < self.design.lingers_s:
            return
        node.epoch, node.leader, node.rival_since_s = successor.epoch, successor.name, inf
        self.note(f"{node.name} follows {successor.name}")

    def _stand(self, candidate: Node, members: Sequence[Node]) -> None:
        voters = [
            node
            for node in members
            if not node.leads
            and self.is_linked(candidate, node)
            and self.now_s - node.heard_s > 0.9 * self.design.timeout_s
            and node.position <= candidate.position
        ]
        if not is_majority(len(voters), members):
            return
        epoch = 1 + max(node.epoch for node in voters)
        for node in voters:
            node.epoch, node.leader, node.heard_s = epoch, candidate.name, self.now_s
        candidate.elected_s = candidate.confirmed_s = self.now_s
        candidate.log.append(Entry(epoch))
        self.note(f"{candidate.name} is elected")
        self.elections.append((self.now_s, candidate.name))
        self._note_dooms(candidate, members)

    def _note_dooms(self, leader: Node, members: Sequence[Node]) -> None:
        kept, names = set(leader.log), {node.name for node in members}
        for entry in self.acknowledged:
            if entry in kept:
                self.dooms_s.pop(entry, None)
            elif entry.server in names:
                self.dooms_s.setdefault(entry, self.now_s)

    # Requests --------------------------------------------------------------------------------------

    def takes_requests(self, node: Node) -> bool:
        has_lease = self.now_s - node.confirmed_s <= self.design.lease_s
        return node.leads and has_lease and self.now_s - node.elected_s >= self.design.warm_up_s

    def replicate(self, leader: Node, shard: int) -> bool:
        """Returns whether the leader may respond."""
        if not self.design.waits_s:
            return True
        members = self.shards[shard]
        followers = self._followers(leader, members)
        for node in followers:
            self._copy(leader, node)
        has_given_up = self.now_s - leader.confirmed_s > self.design.waits_s
        return has_given_up or is_majority(1 + len(followers), members)

    # Faults ----------------------------------------------------------------------------------------

    def _note_fault(self, event: str) -> None:
        self.faulted_s = self.now_s
        self.note(event)

    def cut(self, grudge: Mapping[str, Collection[str]]) -> None:
        self._grudge = grudge
        unheard = [f"{name} misses {'+'.join(sorted(others))}" for name, others in grudge.items() if others]
        self._note_fault(", ".join(unheard) or "the network is whole")

    def kill(self, node: Node) -> None:
        node.state, node.life = "down", node.life + 1
        node.killed_s = self.now_s
        self._note_fault(f"{node.name} is down")

    def start(self, node: Node) -> None:
        design = self.design
        if node.leads and self.now_s - node.killed_s <= 2 * TICK_S:
            self.quick_restarts += 1
        node.state, node.dropped, node.rival_since_s = "up", set(), inf
        node.ready_s = inf if node.name in design.broken else self.now_s + design.start_s
        node.heard_s = node.confirmed_s = node.ready_s
        if design.restarts == "empty":
            node.log = []
            members = next(members for members in self.shards if node in members)
            if node.leads and node.epoch == max(each.epoch for each in members):
                self._note_dooms(node, members)
        elif design.restarts == "as a follower" and node.leads:
            node.leader = ""
            members = next(members for members in self.shards if node in members)
            deposed = [each for each in members if each.leads and each.epoch < node.epoch]
            self.failbacks += [(self.now_s, each.name) for each in deposed]
        self._note_fault(f"{node.name} starts")

    def pause(self, node: Node, is_paused: bool) -> None:
        node.state = "paused" if is_paused else "up"
        self._note_fault(f"{node.name} is {'paused' if is_paused else 'resumed'}")

    def compact(self, node: Node) -> None:
        self._note_fault(f"{node.name} compacts")
        if self.design.compaction == "drops from memory" and node.leads:
            dropped = [entry for entry in node.log if entry.f == "add" and entry.acknowledged_s < inf][::2]
            node.dropped.update(dropped)
            self.damaged += dropped


def is_majority(count: int, members: Sequence[Node]) -> bool:
    return 2 * count > len(members)
