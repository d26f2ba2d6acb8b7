from __future__ import annotations

import pytest

from stormcellar.harness.cluster.kubernetes.partitions import minority, probe_ports
from stormcellar.nemesis.grudge import bridge, complete, majorities_ring


@pytest.mark.parametrize(
    ("sides", "leaders", "expected"),
    [
        ("a bc", "b", "a"),
        ("ab cde", "", "ab"),
        ("a b c", "", "abc"),
        ("a b", "b", "b"),
        ("ab cd", "c", "cd"),
        ("ab cd", "", "ab"),
    ],
)
def test_minority_of_a_split(sides: str, leaders: str, expected: str) -> None:
    grudge = complete(tuple(map(tuple, sides.split())))
    assert minority(sorted(grudge), grudge, leaders) == set(expected)


def test_bridge_and_ring_have_no_minority() -> None:
    assert minority("abc", bridge("abc"), "a") == set()
    assert minority("abcde", majorities_ring("abcde"), "a") == set()


def test_probe_ports_by_name_and_number() -> None:
    server = {
        "ports": [{"name": "status", "containerPort": 8008}, {"containerPort": 5432}],
        "readinessProbe": {"httpGet": {"port": "status"}},
        "livenessProbe": {"exec": {"command": ["true"]}},
        "lifecycle": {"preStop": {"httpGet": {"port": 8009}}, "stopSignal": "SIGINT"},
    }
    sidecar = {"startupProbe": {"grpc": {"port": 9000}}, "livenessProbe": {"tcpSocket": {"port": "unknown"}}}
    assert probe_ports({"containers": [server], "initContainers": [sidecar]}) == [8008, 8009, 9000]
