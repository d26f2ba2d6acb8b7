"""Host providers, and their errors for missing hosts."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.cluster.hosts.host_providers import listed_hosts
from stormcellar.harness.cluster.membership import spare_names
from stormcellar.harness.core.interfaces.cluster import ClusterError


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "hosts"
    path.write_text("".join(f"root@10.0.0.{i} name={name}\n" for i, name in enumerate(("a", "b", "c"), 1)))
    return path


def test_hosts_for_nodes_and_spares(file: Path) -> None:
    assert [host.name for host in listed_hosts(file).hosts(("c", "a"), 1)] == ["c", "a", "b"]
    assert [host.name for host in listed_hosts(file).hosts(("b",), 1)] == ["b", "a"]
    assert [host.name for host in listed_hosts(file).hosts(("b",), 0)] == ["b"]


@pytest.mark.real
def test_names_of_one_host(tmp_path: Path) -> None:
    path = tmp_path / "config"
    path.write_text("Host a\n  HostName c\nHost b\n  HostName b\nHost c\n  HostName c\n")
    assert [host.name for host in listed_hosts(path).hosts(("b",), 1)] == ["b", "a"]
    with pytest.raises(ClusterError, match=r"c has the same address as a: c$"):
        listed_hosts(path).hosts(("a", "c"), 0)
    with pytest.raises(ClusterError, match="a membership fault needs a spare host"):
        listed_hosts(path).hosts(("b", "c"), 1)


def test_missing_host_is_named(file: Path) -> None:
    with pytest.raises(ClusterError, match=r"hosts has no host d; its hosts are a, b, c$"):
        listed_hosts(file).hosts(("a", "d"), 0)


def test_missing_spare_is_reported(file: Path) -> None:
    with pytest.raises(ClusterError, match=r"a membership fault needs a spare host, and "):
        listed_hosts(file).hosts(("a", "b", "c"), 1)


def test_spare_names_are_unique() -> None:
    assert spare_names(("n1", "n2"), 2) == ("s1", "s2")
    assert spare_names(("s1", "n2", "s3"), 3) == ("s2", "s4", "s5")
    assert spare_names(("n1",), 0) == ()
