"""What a front end can tell its clients about this node's place in the cluster."""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.data.quorum import enough
from stormcellar.store.core.messages import RESERVED, Queried, Query
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.procedure import Ask, Group, Procedure, of_type

UNUSED_KEY: Final = RESERVED + "reach"


def reaches_majority(node: NodeContext) -> Procedure[bool]:
    """Whether this node and a majority of the owners respond as replicas now. Gossip would take seconds to
    notice a partition."""
    place = node.placement
    groups = (Group((node.name,), 1), *[Group(ring.nodes, len(ring.nodes) // 2 + 1) for ring in place.rings])
    answers = yield Ask(groups, Query(node.next_rid(), place.epoch, UNUSED_KEY))
    return enough(groups, of_type(answers, Queried))


def fewest_copies(place: Placement) -> int:
    """The size of the smallest majority of any key's replicas."""
    if not place.rings:
        return 0
    return min(*map(min, place.counts()), *[len(ring.nodes) for ring in place.rings]) // 2 + 1
