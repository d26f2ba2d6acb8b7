"""The bundled store with a planted bug, as a system for `harness run`."""

from __future__ import annotations

from msgspec.structs import replace

from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import Cas
from stormcellar.store.core.node import Node
from stormcellar.systems.store import Store


class NeverMatches(Node):
    """Each cas fails, also if the value is the expected one."""

    def _from_client(self, event: FromClient) -> None:
        body = event.request.body
        if isinstance(body, Cas):
            event = replace(event, request=replace(event.request, body=replace(body, expect=b"?")))
        super()._from_client(event)


class BrokenStore(Store):
    def simulated(self, spares: int) -> SimCluster:
        plan = self.plan
        return SimCluster(plan.nodes, plan.replication, plan.seed, make=NeverMatches)
