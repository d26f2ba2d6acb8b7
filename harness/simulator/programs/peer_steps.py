"""Makes steps of the writes and syncs of simulated programs."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.simulator.protocol.actions import Sync
from stormcellar.harness.statements.node_steps import SYNC, NodeStep, Plain
from stormcellar.harness.statements.peer_wire import Written, as_name
from stormcellar.harness.statements.step import Step


@dataclass(slots=True)
class LastRequest:
    """The latest `write` of the side that opened a connection, and the `head` of its HTTP request `step`."""

    write: Written | None = None
    head: Written | None = None
    step: Step | None = None

    def next(self, data: bytes, connection: int, steps: Sequence[Step]) -> Written:
        step = steps[0] if steps and steps[0].protocol == "http" else None
        head = self.head if step is not None and step is self.step else None
        self.write = Written(data, connection, head=head)
        self.head, self.step = head or self.write, step
        return self.write


class PeerSteps:
    def __init__(self, failpoints: Failpoints, nodes: Collection[str]) -> None:
        self.failpoints = failpoints
        self._nodes = frozenset(nodes)
        self._syncs: dict[tuple[str, str], NodeStep] = {}

    def are_peers(self, sender: str, receiver: str) -> bool:
        return sender != receiver and sender in self._nodes and receiver in self._nodes

    def sync(self, node: str, at: int, sync: Sync) -> None:
        if not sync.is_done:
            name = SYNC + as_name(re.sub(r"(?<=tmp)\w{8}|\d+", "N", sync.file))
            step = NodeStep("sync", node, "", Plain(name, f"syncs {sync.file}"), at, sync.origins)
            self._syncs[node, sync.file] = step
            self.failpoints.take(step)
        elif (node, sync.file) in self._syncs:
            self.failpoints.synced(self._syncs.pop((node, sync.file)), at)
