"""Checks from the inside what a move leaves on a new owner, because a client only notices a lost promise if a
late message happens to meet it."""

from __future__ import annotations

from typing import NamedTuple

from stormcellar.store.core.machine import Effect, Happened, Persist
from stormcellar.store.core.messages import NO_BALLOT, RESERVED, Acceptor, Ballot, Member
from stormcellar.store.core.ownership.layout_state import LAYOUT
from stormcellar.store.core.ownership.leader import decode
from stormcellar.store.core.replica import ACCEPTOR
from tests.support.random_driver import RandomDriver


class Snapshot(NamedTuple):
    """A node's acceptors when it stored a layout."""

    floor: Ballot
    acceptors: dict[str, Acceptor]

    def ballots(self, key: str) -> tuple[Ballot, Ballot]:
        """The promise, and the ballot of the value. A deletion does not count, as it may be forgotten."""
        held = self.acceptors.get(key, Acceptor(self.floor, NO_BALLOT, None))
        has_value = held.state is not None and held.state.value is not None
        return held.promised, held.accepted if has_value else NO_BALLOT


class MoveWatch:
    """Call `violations` with each effect, before the cluster carries it out."""

    def __init__(self, cluster: RandomDriver) -> None:
        self._cluster = cluster
        self._snapshots: dict[int, dict[str, Snapshot]] = {}

    def violations(self, name: str, effect: Effect) -> list[str]:
        match effect:
            case Persist(key=key, record=record) if key == LAYOUT:
                layout = decode(record.content["layout"])
                if Member(name, self._cluster.nodes[name].instance_id) in layout.owners:
                    self._snapshots.setdefault(layout.epoch, {})[name] = self._snapshot(name)
            case Persist(key=key, record=Acceptor() as new):
                return self._steps_back(name, key, new)
            case Happened("transfer-done", {"epoch": epoch}) if epoch == self._cluster.nodes[name].epoch:
                return self._lacks(name, self._snapshots.get(epoch, {}))
        return []

    def _snapshot(self, name: str) -> Snapshot:
        node = self._cluster.nodes[name]
        keys = [key.removeprefix(ACCEPTOR) for key in node.journal.scan(ACCEPTOR, "", 1 << 30)]
        acceptors = {key: node._replica.acceptor(key) for key in keys if not key.startswith(RESERVED)}
        return Snapshot(node._replica.floor, acceptors)

    def _steps_back(self, name: str, key: str, new: Acceptor) -> list[str]:
        """Only a record from an earlier ownership may be replaced by a lower ballot."""
        cluster = self._cluster
        unsynced = [persist.record for persist in cluster.unsynced[name] if persist.key == key]
        old = unsynced[-1] if unsynced else cluster.disks[name].get(key)
        if not isinstance(old, Acceptor) or old.promised[0] <= cluster.nodes[name]._replica._entered[1]:
            return []
        if new.accepted < old.accepted or new.promised < old.promised:
            return [f"{name} has replaced its acceptor of {key!r} by an earlier one"]
        return []

    def _lacks(self, name: str, snapshots: dict[str, Snapshot]) -> list[str]:
        """Whichever majority of the old owners a node has read, it has at least what the lowest one had."""
        node, found = self._cluster.nodes[name], []
        for key in sorted({key for snapshot in snapshots.values() for key in snapshot.acceptors}):
            if name not in node.placement.pullers(key):
                continue
            old = node.placement.replicas(key)[0]
            known = [snapshots[owner].ballots(key) for owner in old if owner in snapshots]
            if len(known) <= len(old) // 2:
                continue
            promised, accepted = [sorted(ballots)[len(old) // 2] for ballots in zip(*known, strict=True)]
            held = node._replica.acceptor(key)
            if held.promised < promised:
                found.append(f"{name} has not taken over the promise {promised} for {key!r}")
            if held.accepted < accepted:
                found.append(f"{name} has not taken over the state of {key!r} at {accepted}")
        return found
