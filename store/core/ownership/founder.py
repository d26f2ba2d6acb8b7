"""The request `kv found`, with which an operator begins a new cluster.

An empty node cannot tell whether its cluster is new or has lost disks, so it waits. The request makes it a
founder (`registration.py`), unless there is any sign that the cluster has existed before. A cluster that
began with one node only shows itself when its other nodes call, so a node first listens for a moment.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.messages import Done, Failed, Identity, Response
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.registration import Registration
from stormcellar.store.core.procedure import Procedure, Sleep

LISTEN_NANOS: Final = 3 * SECOND
"""The nodes of a cluster call each owner at least once a second, and may need another second to connect."""
POLL_NANOS: Final = 20 * MS


class Founder(Component):
    """`callers` has the identities of the nodes that have called, and is kept up to date."""

    def __init__(
        self, node: NodeContext, registration: Registration, callers: Mapping[str, Identity]
    ) -> None:
        self._node = node
        self._registration = registration
        self._callers = callers
        self._listens_until = 0

    def start(self) -> None:
        self._listens_until = self._node.now + LISTEN_NANOS

    def admin(self, c: RequestContext) -> Procedure[Response]:
        """Responds when this node serves. Until then, the request may be repeated."""
        node, registration = self._node, self._registration
        while not self._refusal() and node.now < self._listens_until:
            if c.late():
                return Failed(c.request_id, "unavailable", f"{node.name} has only just started; try again")
            yield Sleep(POLL_NANOS)
        if refusal := self._refusal():
            return Failed(c.request_id, "bad-request", refusal)
        if not registration.is_founder:
            node.happened("founding")
            registration.become_founder()
        while not registration.serves:
            if registration.is_refused or node.epoch > 1:
                return Failed(c.request_id, "bad-request", self._refusal())
            if c.late():
                missing = ", ".join(registration.missing_witnesses())
                text = f"the founding has begun, and continues when more of these nodes run: {missing}"
                return Failed(c.request_id, "timeout", text)
            yield Sleep(POLL_NANOS)
        return Done(c.request_id, f"founded a cluster of {', '.join(node.placement.names)}")

    def _refusal(self) -> str:
        node, registration = self._node, self._registration
        if registration.first is None:
            return f"{node.name} has join = true, so it only joins a cluster; ask one of the first nodes"
        if node.serves():
            return f"the cluster has been founded already, and {node.name} serves in it"
        if registration.is_refused or node.epoch > 1:
            return f"the cluster has been founded already; 'kv status' says why {node.name} does not serve"
        for name, identity in {**self._callers, node.name: node.identity}.items():
            if identity.cluster_id or identity.kin:
                return f"a cluster has been founded already, because {name} belongs to one"
            if identity.has_lost_data:
                return (
                    f"{name} has damaged records of an earlier cluster; save them with 'kv salvage', and "
                    f"start {name} again with an empty data directory"
                )
        return ""
