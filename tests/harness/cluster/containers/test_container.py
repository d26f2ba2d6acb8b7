from __future__ import annotations

from ipaddress import ip_network
from pathlib import Path

from stormcellar.harness.cluster.containers.container import Attachment, parse
from tests.support.fake_engine import container


def test_parse_compose_labels() -> None:
    found = parse(container("1", project="shop", service="db", file="/srv/a.yaml,/srv/b.yaml"))
    assert (found.project, found.service, found.replica) == ("shop", "db", "db.1")
    assert found.files == [Path("/srv/a.yaml"), Path("/srv/b.yaml")]


def test_parse_addresses_of_both_families() -> None:
    described = container("1")
    described["NetworkSettings"]["Networks"]["net"] = {
        "IPAddress": "10.9.0.2",
        "IPPrefixLen": 24,
        "Gateway": "10.9.0.1",
        "GlobalIPv6Address": "fd00::2",
        "GlobalIPv6PrefixLen": 64,
        "IPv6Gateway": "fd00::1",
    }
    assert parse(described).attachments == (
        Attachment("10.9.0.2", ip_network("10.9.0.0/24"), "10.9.0.1"),
        Attachment("fd00::2", ip_network("fd00::/64"), "fd00::1"),
    )


def test_parse_published_tcp_ports() -> None:
    described = container("1")
    described["NetworkSettings"]["Ports"] = {
        "6379/tcp": [{"HostIp": "0.0.0.0", "HostPort": "16379"}],
        "26379/tcp": None,
        "53/udp": [{"HostIp": "", "HostPort": "53"}],
    }
    assert parse(described).ports == ((6379, 16379),)
