"""A host provider that returns given hosts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from stormcellar.harness.hosts.ssh.host import Host


class GivenHosts:
    """Implements `HostProvider`. `left` counts the calls of `leave`."""

    name = "given"

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._hosts = tuple(hosts)
        self.left = 0

    def hosts(self, nodes: Sequence[str], spares: int) -> tuple[Host, ...]:
        wanted = self._hosts[: len(nodes) + spares]
        named = [replace(host, name=node) for node, host in zip(nodes, wanted, strict=False)]
        return (*named, *wanted[len(nodes) :])

    def leave(self) -> None:
        self.left += 1
