"""Refuses a second instance of an owner that runs: its configuration was copied. Otherwise the copy would
look like a node that has lost its data, and take over the ownership of the first instance.

Two nodes can have the same name after a disk was lost, or if a configuration was copied, and their instance
ids tell them apart. While one instance is running, updates about the other one are ignored, and its
connections are closed with a message that gives the reason. The other instance can take over in two cases:

- The known instance is dead or has left, or it has not responded in the three periods or more since this node
  started.
- The new instance responds at the address of the known one. Responses to pings contain the instance id, but
  for earlier releases an equal address is enough.

The instance that the layout names as the owner always wins. If gossip is turned off (`probe_ms = 0`), there
is no such check.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import MembershipUpdate, OwnershipRefused

PROOF_PERIODS: Final = 3
"""How long after its start a node believes that an owner runs that has not answered yet."""


def copied(running: MembershipUpdate) -> str:
    """The reason why another instance of a node is refused while this one runs."""
    return (
        f"{running.node} runs at {running.address} with another data directory: "
        "end one of the two, or give it another name"
    )


class Copies:
    def __init__(self, node: NodeContext, period_nanos: int) -> None:
        self._node = node
        self._proof_nanos = PROOF_PERIODS * period_nanos
        self._started_at = 0
        self._answers: dict[str, int] = {}
        """For each member that has answered a ping, the instance id in its last answer; 0: its release sends
        none."""
        self._refused: dict[str, int] = {}
        """By owner, the instance id of the latest copy."""

    def start(self) -> None:
        self._started_at = self._node.now

    def answered(self, peer: str, instance_id: int) -> None:
        """The member `peer` has answered a ping."""
        self._answers[peer] = instance_id

    def forget(self, peer: str) -> None:
        self._answers.pop(peer, None)

    def refuses(self, update: MembershipUpdate, peer: str) -> bool:
        """Whether `update`, sent by `peer`, is about a copy. The instance that the layout names is none."""
        node, running = update.node, self._node.member(update.node)
        owners = self._node.placement.instance_ids(node)
        if running is None or not running.instance_id or not owners:
            return False
        if update.instance_id in (0, running.instance_id, *owners):
            return False
        if node not in self._answers and self._node.now > self._started_at + self._proof_nanos:
            return False  # its state is from the time before the restart
        elsewhere = update.address != running.address
        if not elsewhere and not self._answers.get(node):
            return False
        reason = copied(running)
        if self._refused.get(node) != update.instance_id:
            self._refused[node] = update.instance_id
            self._node.happened("copy-refused", node=node, address=update.address, reason=reason)
        if node == peer and elsewhere:
            self._node.send_to(update.address, OwnershipRefused(reason))
            self._node.refuse(peer, update.address, reason)
        return True
