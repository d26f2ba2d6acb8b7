"""The files and commands of the bundled store's nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.definitions.database.node import Node
from stormcellar.store.config import NodeConfig, load
from stormcellar.systems.store import Store
from tests.support.stores import store


def config_of(tmp_path: Path, number: int, *hosts: str, members: int = 3, listen: str = "") -> NodeConfig:
    """That of the node with this number; the first `members` are there at the start."""
    nodes = [Node(f"n{i}", host, 7000, "/home", host) for i, host in enumerate(hosts, 1)]
    if listen:
        nodes[number - 1] = nodes[number - 1]._replace(listen=listen)
    described = store(tuple([node.name for node in nodes[:members]]), replication=2)
    for name, text in described.files(nodes[number - 1], nodes).items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
    return load(tmp_path / "node.toml")


@pytest.mark.parametrize(
    "hosts", [("10.0.0.1", "10.0.0.2", "10.0.0.3"), ("2001:db8::1", "2001:db8::2", "2001:db8::3")]
)
def test_config_of_initial_node(tmp_path: Path, hosts: tuple[str, ...]) -> None:
    node = config_of(tmp_path, 2, *hosts)
    assert (node.name, node.nodes, node.replication, node.join) == ("n2", ("n1", "n2", "n3"), 2, False)
    assert (node.listen, node.advertise) == ((hosts[1], 7000), None)
    assert {peer: address.host for peer, address in node.peers.items()} == {"n1": hosts[0], "n3": hosts[2]}
    assert (node.secret_file, node.data) == (tmp_path / "secret", tmp_path / "data")
    assert node.options().probe_nanos == PACE.probe_nanos
    assert node.options().hint_life_nanos == PACE.hint_life_nanos


def test_config_of_spare(tmp_path: Path) -> None:
    hosts = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
    spare = config_of(tmp_path, 4, *hosts)
    assert spare.join
    assert set(spare.peers) == {"n1", "n2", "n3"}
    assert set(config_of(tmp_path, 1, *hosts).peers) == {"n2", "n3"}, "and not the spare"


def test_config_behind_relay(tmp_path: Path) -> None:
    node = config_of(tmp_path, 1, "127.1.1.1", "127.1.1.2", "127.1.1.3", listen="127.1.1.101")
    assert (node.listen.host, node.advertise) == ("127.1.1.101", ("127.1.1.1", 7000))
    assert node.secret_file is None


def test_secret_for_each_cluster() -> None:
    assert Store().secret != Store().secret
