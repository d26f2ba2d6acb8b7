"""The life of a cluster on hosts, where no host is needed to see it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
import trio
from trio.testing import MockClock

from stormcellar.harness.cluster.hosts import lifecycle
from stormcellar.harness.cluster.hosts.cluster import HostCluster
from stormcellar.harness.cluster.hosts.host_providers import HostProvider
from stormcellar.harness.cluster.hosts.ports import HostPorts
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.base import Site, System
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import Unreachable
from stormcellar.harness.hosts.ssh.host import Host


def test_teardown_that_hangs() -> None:
    gone: list[str] = []

    class Hangs:
        name = "hangs"

        async def teardown(self, site: str) -> None:
            if site == "n1":
                await trio.sleep_forever()
            gone.append(site)

    async def close(node: str) -> None:
        gone.append(f"connection of {node}")

    async def main() -> None:
        provider = SimpleNamespace(name="hosts", leave=lambda: gone.append("the provider"))
        nodes = ("n1", "n2")
        cluster: Any = HostCluster(
            cast(HostProvider, provider), nodes, 0, cast(System, Hangs()), silence_s=10
        )
        cluster.sites = {node: node for node in nodes}
        cluster._lifecycle._connections = {
            node: SimpleNamespace(aclose=partial(close, node)) for node in nodes
        }
        await cluster.teardown()

    with pytest.raises(ClusterError, match=r"^n1: hangs took more than 60 s for its teardown$"):
        trio.run(main, clock=MockClock(autojump_threshold=0.01))
    assert gone == ["n2", "connection of n2", "connection of n1", "the provider"]


def test_setup_that_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gone: list[str] = []

    class Hangs:
        name = "hangs"

        async def setup(self, site: Site, sites: Sequence[Site]) -> None:
            if site.node == "n2":
                await trio.sleep_forever()

        def logs(self, site: Site) -> tuple[str, ...]:
            return ()

        async def teardown(self, site: Site) -> None:
            gone.append(f"the system of {site.node}")

    async def make_sites(self: lifecycle.Lifecycle) -> None:
        self._hosts.sites = {
            node: cast(Site, SimpleNamespace(node=node, home="/n")) for node in self._machines
        }

    class Bare(HostCluster):
        async def prepare(self) -> None:
            pass

    class ToHost:
        def __init__(self, host: Host, silence_s: float) -> None:
            self.host = host

        async def connect(self) -> None:
            pass

        async def run(self, words: Sequence[str], **options: object) -> SimpleNamespace:
            return SimpleNamespace(stdout=b"")  # the node has no log files of its own

        async def aclose(self) -> None:
            gone.append(f"the connection of {self.host.name}")

    class AgentClient:
        hello = SimpleNamespace(boot="theirs", no_mounts="not root")

        def __init__(self, node: str, connection: ToHost, silence_s: float) -> None:
            self.node = node

        async def start(self) -> None:
            pass

        async def do(self, operation: str, args: dict[str, Any]) -> dict[str, Any]:
            return {}

        async def aclose(self) -> None:
            gone.append(f"the agent of {self.node}")

    monkeypatch.setattr(lifecycle.Lifecycle, "_make_sites", make_sites)
    monkeypatch.setattr(HostPorts, "claim", AsyncMock())
    monkeypatch.setattr(lifecycle, "Connection", ToHost)
    monkeypatch.setattr(lifecycle, "AgentClient", AgentClient)

    async def main() -> None:
        hosts = [Host("n1", "192.0.2.1"), Host("n2", "192.0.2.2")]
        leave = partial(gone.append, "the provider")
        provider = SimpleNamespace(name="hosts", hosts=lambda nodes, spares: hosts, leave=leave)
        cluster = Bare(cast(HostProvider, provider), ("n1", "n2"), 0, cast(System, Hangs()), silence_s=10)
        with (
            trio.fail_after(3600),
            pytest.raises(ClusterError, match=r"^n2: hangs took more than 600 s for its setup$"),
        ):
            await cluster.setup(tmp_path)
        await cluster.teardown()

    trio.run(main, clock=MockClock(autojump_threshold=0.01))
    each = [f"the {what} of {node}" for node in ("n1", "n2") for what in ("agent", "system", "connection")]
    assert sorted(gone[:-1]) == sorted(each)
    assert gone[-1] == "the provider"


def test_connection_limit_below_agent_limit(tmp_path: Path) -> None:
    async def look(connections: Mapping[str, Connection]) -> None:
        assert [connection._silence_s for connection in connections.values()] == [5, 5]
        raise ClusterError("seen enough")

    async def main() -> None:
        hosts = [Host("n1", "192.0.2.1"), Host("n2", "192.0.2.2")]
        provider = SimpleNamespace(name="hosts", hosts=lambda nodes, spares: hosts, leave=lambda: None)
        system = cast(System, SimpleNamespace(name="none"))
        cluster = HostCluster(
            cast(HostProvider, provider), ("n1", "n2"), 0, system, silence_s=10, preflight=look
        )
        with pytest.raises(ClusterError, match=r"^seen enough$"):
            await cluster.setup(tmp_path)
        await cluster.teardown()

    trio.run(main)


@pytest.mark.parametrize(
    ("name", "slow_attempts", "error", "attempts"),
    [("vagrant", 3, "logged in", 4), ("vagrant", 1000, "too slow", 6), ("ssh", 3, "too slow", 1)],
)
def test_slow_first_login(tmp_path, monkeypatch, name, slow_attempts, error, attempts):
    made = []

    async def connect(connection):
        made.append(connection)
        if len(made) > slow_attempts:
            raise ClusterError("logged in")
        await trio.sleep(80)
        raise Unreachable("n1", "too slow")

    monkeypatch.setattr(Connection, "connect", connect)
    provider = SimpleNamespace(name=name, hosts=lambda *_: [Host(name="n1", address="127.0.0.1")])
    cluster = HostCluster(provider, ("n1",), 0, SimpleNamespace(name="store"), silence_s=10)
    with pytest.raises(ClusterError, match=error):
        trio.run(cluster.setup, tmp_path, clock=MockClock(autojump_threshold=0.01))
    assert len(made) == attempts
