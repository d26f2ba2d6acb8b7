"""Protection of databases on hosts whose rules do not work as expected."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from stormcellar.harness.cluster.hosts import access
from stormcellar.harness.core.interfaces.cluster import ClusterError
from tests.support.made_up_hosts import MadeUpHosts


class Hosts(MadeUpHosts):
    """n1 has no iptables. The rule on n2 also keeps the harness away, and that on n3 works."""

    def __init__(self) -> None:
        super().__init__(
            ("n1", "n2", "n3"), system=SimpleNamespace(name="db", port=6379, peer_ports=(26379,))
        )
        self._hosts.try_clients = self._try_clients

    def answer(self, node: str, operation: str, args: dict[str, Any]) -> dict[str, Any]:
        if node == "n1":
            raise ClusterError("n1: iptables-save is missing")
        return {}

    async def _try_clients(self, nodes: list[str], within_s: float) -> list[str]:
        assert nodes == ["n2", "n3"]
        return ["n3"]


def test_hosts_that_cannot_be_protected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "source_towards", lambda address: "10.0.0.254")
    hosts = Hosts()
    trio.run(hosts.prepare)
    ports = [6379, 26379]
    assert sorted((node, operation, args.get("ports", [])) for node, operation, args in hosts.asked) == [
        ("n1", "restrict", ports),
        ("n2", "admit-all", []),
        ("n2", "restrict", ports),
        ("n3", "restrict", ports),
    ]
    assert ["on n1: iptables-save" in note for note in hosts.open_nodes] == [True, False]
    assert "on n2: " in hosts.open_nodes[1]
