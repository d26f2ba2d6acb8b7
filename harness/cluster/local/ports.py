"""Keeps a run away from other people's servers on this machine.

`loopback.py` chooses free addresses, but another program, such as a second run, may take one later.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager

from stormcellar.harness.cluster.local.socket_owner import Address
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.hosts.agent.linux.sockets import TakenPort
from stormcellar.harness.hosts.agent.node_ports import NodePorts


class LocalPorts:
    """The ports of nodes that are child processes, which are reserved whenever their node is down.

    `own_pids` finds the processes of a node, and all nodes keep their files below `directory`. `on_taken`
    gets the node and the message whenever a stranger is seen. No node may start after that. `relayed` returns
    the addresses of a node at which its relay listens now."""

    def __init__(
        self,
        addresses: Mapping[str, Collection[Address]],
        directory: str,
        own_pids: Callable[[str], Collection[int]],
        on_taken: Callable[[str, str], None],
        relayed: Callable[[str], Collection[Address]] = lambda node: (),
    ) -> None:
        self.refusal = ""
        """The first of those messages."""
        self._of_node = {node: NodePorts(own, directory) for node, own in addresses.items()}
        self._own_pids = own_pids
        self._on_taken = on_taken
        self._relayed = relayed
        self._down = set(addresses)
        self.unconfirmed: set[str] = set()
        """The nodes that run, but whose ports may be free for anybody, as during a start."""

    def note_down(self, node: str) -> None:
        if node in self._of_node:
            self._down.add(node)
            self.unconfirmed.discard(node)
            self._of_node[node].reserve()

    def watch(self) -> None:
        """Reserves what is not reserved yet, or else looks who has it, and looks at the `unconfirmed` nodes.
        That is usually no work at all."""
        for node in sorted(self.unconfirmed) if not self.refusal else ():
            self.look(node)
        for node in sorted(self._down):
            if not self.refusal and not self._of_node[node].reserve():
                self.look(node)

    def look(self, node: str) -> None:
        """Looks for strangers at the node's addresses."""
        if node in self._of_node:
            self._note(node, self._of_node[node].taken(lambda: self._own_pids(node), self._relayed(node)))

    def hand_over(self, node: str) -> None:
        """Frees the ports for the node's programs. Raises `PortTaken`."""
        ports = self._of_node.get(node)
        if ports is not None and sys.platform != "linux":
            self._note(node, ports.in_use())
        elif ports is not None and not ports.reserve():
            self.look(node)
        self.require_own()
        self._release(node)
        self.unconfirmed.add(node)

    def require_own(self) -> None:
        """Raises `PortTaken` if a stranger has been seen."""
        if self.refusal:
            raise PortTaken(self.refusal)

    @contextmanager
    def released(self, node: str) -> Iterator[None]:
        """For commands beside the node, which may run a temporary server at its ports."""
        was_down = node in self._down
        self._release(node)
        try:
            yield
        finally:
            if was_down:
                self.note_down(node)

    def close(self) -> None:
        for node in self._of_node:
            self._release(node)
        self._of_node = {}

    def _release(self, node: str) -> None:
        self._down.discard(node)
        if node in self._of_node:
            self._of_node[node].release()

    def _note(self, node: str, taken: Collection[TakenPort]) -> None:
        if taken:
            why = str(PortTaken.of({node: taken}))
            self.refusal = self.refusal or why
            self._on_taken(node, why)
