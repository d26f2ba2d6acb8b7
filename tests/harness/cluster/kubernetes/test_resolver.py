from __future__ import annotations

import socket

import pytest

from stormcellar.harness.cluster.kubernetes.resolver import resolving


@pytest.mark.parametrize(
    ("host", "port", "is_relayed"),
    [
        ("db-0.db", 6379, True),
        (b"10.244.1.7", "27017", True),
        ("127.0.0.1", 6379, True),
        ("127.0.0.1", 40000, False),
    ],
)
def test_inner_addresses_are_relayed(host, port, is_relayed):
    original = socket.getaddrinfo
    with resolving(lambda host, port: 1234, [6379]):
        (found,) = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    assert found[4] == ("127.0.0.1", 1234 if is_relayed else port)
    assert socket.getaddrinfo is original
