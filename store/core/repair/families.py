"""How anti-entropy reads and repairs the two families of records: data are merged, and acceptors catch up.

A change only needs a majority, so a replica that was away lacks it. Anti-entropy compares the accepted
ballots, which is enough because each ballot has one state. The replica with the lower ballot then gets the
other one's ballot, state and promise, and handles them *by the ordinary rule for an `Accept`*.

That is safe because it could have happened anyway. A proposer has once sent exactly this `Accept`, and Paxos
allows a message to arrive late. The state need not be chosen: if its change was in doubt, the repair may
complete it, as any reader could have. Three details remain:

- *The promise goes with it.* It is at least the next ballot that the `Accept` had named, on which changes in
  one round and revisions rely.
- *A replica that has promised a higher ballot refuses.* This includes its floor, so a late repair cannot
  bring a forgotten key back. Such a register gets an identity change instead, which all living owners must
  accept.
- *The layout must be stable.* The ballot may be from an earlier epoch, and new owners only have the promises
  of the old ones once their move has ended.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Literal

from stormcellar.marks import sometimes
from stormcellar.store.core.bulk import settle_many
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import Acceptor, DataRecord, Siblings
from stormcellar.store.core.procedure import Group, Procedure
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.repair.inventory import Inventory, RegisterInventory
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import is_full, record_growth, register_growth

Taken = Literal["equal", "outdated", "replaced", "merged", "siblings", "refused", "no-room"]
"""What has become of another replica's record:

equal     this node had the same one
outdated  this node had a later one
replaced  this node has it now
merged    this node now has more than either had; `siblings` if those are concurrent values
refused   this node needs it, but cannot take it
no-room   this node needs it, but its disk is full, and the record would take more space than the present one
"""
CHANGED_HERE = frozenset({"replaced", "merged", "siblings"})
LACKING_THERE = frozenset({"outdated", "merged", "siblings"})


class DataFamily:
    """The records of all levels but `linearizable`. Both methods raise `DamagedRecord`."""

    linearizable = False

    def __init__(self, node: NodeContext, replica: Replica, inventory: Inventory) -> None:
        self.inventory = inventory
        self._node = node
        self._replica = replica

    def record(self, key: str) -> DataRecord | None:
        return self._replica.record(key)

    def take(self, key: str, theirs: DataRecord | Acceptor) -> Taken:
        if isinstance(theirs, Acceptor):
            return "refused"
        before = self._replica.record(key)
        if before == theirs:
            return "equal"
        if is_full(self._node) and record_growth(key, before, theirs) > 0:
            return "no-room"
        if not self._replica.merge_in(key, theirs):
            return "refused"
        after = self._replica.record(key)
        if after == before:
            return "outdated"
        if after == theirs:
            return "replaced"
        return "siblings" if isinstance(after, Siblings) else "merged"


class RegisterFamily:
    """The acceptors of linearizable keys. The docstring of this module shows why their repair is safe."""

    linearizable = True

    def __init__(self, node: NodeContext, replica: Replica, inventory: RegisterInventory) -> None:
        self.inventory = inventory
        self._node = node
        self._replica = replica

    def record(self, key: str) -> Acceptor:
        return self._replica.acceptor(key)

    def take(self, key: str, theirs: DataRecord | Acceptor) -> Taken:
        """Handles the `Accept` that the other acceptor has received, as if it had only arrived now."""
        if not isinstance(theirs, Acceptor) or self._node.placement.joint:
            return "refused"
        ours = self._replica.acceptor(key)
        if ours.accepted == theirs.accepted:
            return "equal"
        if ours.accepted > theirs.accepted or theirs.state is None:
            return "outdated"
        if is_full(self._node) and register_growth(key, ours, theirs) > 0:
            return "no-room"
        if not self._replica.accept(key, ours, theirs.accepted, theirs.state, theirs.promised):
            return "refused"
        sometimes("an acceptor caught up with a change that it had missed", key)
        return "replaced"

    def align(self, sizes: Mapping[str, int], deadline: int) -> Procedure[list[str]]:
        """Has all owners that are alive accept a new ballot for the keys of `sizes`, because one of them has
        promised not to accept the present one. Returns the keys for which that has worked."""
        sometimes("a register was repaired by an identity change", *sizes)
        return settle_many(self._node, sizes, lambda c, key: partial(self._alive, key), deadline)

    def _alive(self, key: str) -> Quorums:
        """All owners of `key` that are alive, or a majority."""
        place = self._node.placement
        groups = [
            Group(peers, max(len(peers) // 2 + 1, sum(map(self._node.alive, peers))))
            for peers in place.replicas(key)
        ]
        return Quorums(place.epoch, tuple(groups))


Family = DataFamily | RegisterFamily
