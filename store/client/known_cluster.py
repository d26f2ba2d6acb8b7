"""The cluster that a client, or a position that it has stored, belongs to.

A cluster has a random id, and a restored one has a new id. Revisions and the versions of streams only mean
something within one id, because a restore rewinds them. So a client keeps the first id that it learns, and
names it in its requests, which the nodes of any other cluster refuse.

A position outlives its client, and therefore has the id too, as an entry like {"cluster-1f0c5e7a9b3d2468":
0}. The id is in the key because JavaScript would round it as a number. No stream has that name, because it
lacks a bucket, and no key that exists has the revision 0.
"""

from __future__ import annotations

import re
from collections.abc import MutableMapping
from dataclasses import dataclass
from typing import Final

from stormcellar.store.client.errors import NotServed, OtherCluster
from stormcellar.store.core.messages import OTHER_CLUSTER
from stormcellar.store.core.other_cluster import id_text, other_cluster

_MARK: Final = re.compile("cluster-([0-9a-f]{16})")


@dataclass(slots=True)
class KnownCluster:
    """Shared by all connections of a client. `id` is 0 while the cluster has none, and None until a node has
    reported that, which those of release 0.9 and earlier never do."""

    id: int | None = None

    def learn(self, cluster_id: int) -> bool:
        """False if the client already belongs to another cluster."""
        self.id = self.id or cluster_id
        return cluster_id in (0, self.id)


def is_mark(key: str, number: int) -> bool:
    """Whether this entry of a position names its cluster."""
    return number == 0 and _MARK.fullmatch(key) is not None


def claim(position: MutableMapping[str, int], known: KnownCluster) -> None:
    """Marks `position` as one of this cluster, and raises `OtherCluster` if it is of another. Call it after a
    response, so that the cluster is known, and before you use the position."""
    own = f"cluster-{id_text(known.id or 0)}"
    if known.id is None or own in position:
        return
    for key, number in position.items():
        if is_mark(key, number):
            if not known.id:
                raise NotServed("unavailable", "this cluster has no id yet, so it cannot check the position")
            reason = other_cluster("the position", int(key.removeprefix("cluster-"), 16), known.id)
            raise OtherCluster(OTHER_CLUSTER, f"{reason}; begin again with an empty position")
    if known.id:
        position[own] = 0
