"""Random changes of a cluster's members, on a `RandomDriver`: nodes join, leave, are replaced, and stop."""

from __future__ import annotations

from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import Response, WantLayout
from stormcellar.store.core.options import SECOND
from tests.support.random_driver import RandomDriver


class RandomMembers:
    """`responses`: those to the operator's requests."""

    def __init__(self, cluster: RandomDriver) -> None:
        self.cluster = cluster
        self.responses: list[Response | None] = []

    def change(self) -> None:
        cluster, rng = self.cluster, self.cluster.rng
        by, new = rng.choice(cluster.names), f"n{len(cluster.names) + 1}"
        owners = [member.name for member in cluster.newest().layout.owners]
        kind = rng.choice(("join", "leave", "replace", "rejoin"))
        if kind == "join" and len(cluster.names) < 8:
            cluster.add(new)
        elif kind == "leave":
            cluster.ask_admin(by, "leave", self.responses.append, node=rng.choice(owners))
        elif kind == "replace" and len(cluster.names) < 8:
            cluster.add(new, with_seeds=rng.random() >= 0.7)
            old, instance_id = rng.choice(owners), cluster.instance_id(new)
            cluster.ask_admin(by, "replace", self.responses.append, node=old, by=new, birth=instance_id)
        elif kind == "rejoin":
            gone = [name for name in cluster.names if name not in owners and name not in cluster.stopped]
            if gone:
                name = rng.choice(gone)
                instance_id = cluster.instance_id(name)
                cluster.ask_admin(by, "join", self.responses.append, node=name, birth=instance_id)

    def tolerates_a_wipe(self) -> bool:
        """Two lost disks at once would be a majority of some key's replicas, as is one of two."""
        newest, serving = self.cluster.newest(), self.cluster.serving()
        layout = newest.layout
        fewest = min(len(members) for members in (layout.owners, layout.next or layout.owners))
        return fewest >= 3 and all(name in serving for name in newest.names)

    def stop_or_restart(self) -> None:
        cluster, rng = self.cluster, self.cluster.rng
        if cluster.stopped and rng.random() < 0.7:
            cluster.restart(rng.choice(sorted(cluster.stopped)))
        elif not cluster.stopped:
            cluster.stop(rng.choice(cluster.names))

    def settle(self) -> None:
        """Restart all nodes and stop the losses; wait until no change is in progress."""
        cluster = self.cluster
        for name in sorted(cluster.stopped):
            cluster.restart(name)
        cluster.loss = cluster.duplicates = 0.0
        end = cluster.now + 600 * SECOND
        while not self._is_settled():
            cluster.now += SECOND
            exchange_epochs(cluster)
            assert cluster.now < end, "a change of members does not end"
            next_exchange = cluster.now + 10 * SECOND
            while cluster.now < next_exchange and not self._is_settled() and cluster.advance():
                pass

    def _is_settled(self) -> bool:
        cluster, newest = self.cluster, self.cluster.newest()
        at_rest = all(
            node._layout_state.membership_status in ("serves", "left")
            and (name not in newest.names or cluster.placement(name).epoch == newest.epoch)
            for name, node in cluster.nodes.items()
            if name in newest.names or name not in cluster.without_seeds
        )
        return at_rest and not newest.joint and not cluster.waiting


def exchange_epochs(cluster: RandomDriver) -> None:
    """Each node learns the epochs of all others, as by SWIM's pings, so that outdated nodes get the newest
    layout."""
    epochs = {name: node.epoch for name, node in cluster.nodes.items()}
    for name, node in cluster.nodes.items():
        for other, epoch in epochs.items():
            if node.epoch and name != other:
                cluster.step(name, FromPeer(other, WantLayout(epoch)))
