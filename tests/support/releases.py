"""A cluster in which some nodes show no identity, like those of release 0.7.0 and before."""

from __future__ import annotations

from stormcellar.store.core.machine import FromPeer, Send
from stormcellar.store.core.messages import Identity
from stormcellar.store.core.options import Options
from tests.support.scripted_driver import ScriptedDriver
from tests.support.visitors import HostDriver

GOSSIP = Options(compare_nanos=0, scrub_nanos=0, stale_nanos=0)


class ScriptedHosts(ScriptedDriver, HostDriver):
    """The nodes in `earlier` neither show an identity nor check one."""

    def __init__(self, nodes: int = 3, earlier: tuple[str, ...] = (), options: Options = GOSSIP) -> None:
        self.earlier = set(earlier)
        super().__init__(nodes, options)

    def _arrive(self, source: str, peer: str, send: Send) -> None:
        if self.earlier.isdisjoint((source, peer)):
            super()._arrive(source, peer, send)
        else:
            sender = None if peer in self.earlier else Identity(address=source)
            self.step(peer, FromPeer(self.nodes[source].name, send.message, sender=sender))

    def upgrade(self, name: str) -> None:
        self.earlier.remove(name)
        self.crash(name)

    def ids(self) -> set[int]:
        return {node.identity.cluster_id for node in self.nodes.values()}
