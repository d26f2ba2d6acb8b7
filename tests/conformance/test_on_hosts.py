"""The scenarios on hosts reached by SSH: all of them in a lab made for the run, and one for each capability
on the hosts of a hosts file."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from stormcellar.harness.cluster.hosts.host_providers import OwnLab
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts
from tests.conformance.disks import GOING_BACK
from tests.conformance.faults import FAULTS
from tests.conformance.playing import claimed, on_hosts, one_for_each, play_real
from tests.conformance.scenarios import SCENARIOS
from tests.support.fault_words import NETEM
from tests.support.given_hosts import GivenHosts
from tests.support.machine import network_and_mounts
from tests.support.stage import NODES, SPARE

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("root", "sshd", "iptables", "tc", "mkfs.ext4", "cc"),
]


def lacking() -> frozenset[str]:
    """The capabilities that need netem, if this machine's kernel (which lab hosts share) lacks it."""
    tried = ["unshare", "-n", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"]
    has_netem = subprocess.run(tried, capture_output=True).returncode == 0
    return frozenset() if has_netem else frozenset({NETEM, "Distances"})


def test_lab_of_its_own(tmp_path: Path) -> None:
    before = network_and_mounts()
    cluster = on_hosts(OwnLab())
    scenarios = claimed((*SCENARIOS, *FAULTS), cluster, lacking())
    assert play_real(cluster, scenarios, tmp_path) == []
    assert network_and_mounts() == before


def test_files_that_go_back(tmp_path: Path) -> None:
    assert play_real(on_hosts(OwnLab(), gossip=False), GOING_BACK, tmp_path) == []


def test_hosts_of_file(tmp_path: Path) -> None:
    try:
        made = lab.up("conformance", len(NODES) + 1, tmp_path / "runtime")
        named = read_hosts(made.layout.ssh_config)
        names = (*NODES, SPARE)
        hosts = [
            replace(host, name=name, dial=made.client.dial, enter=made.client.enter)
            for host, name in zip(named, names, strict=True)
        ]
        cluster = on_hosts(GivenHosts(hosts))
        scenarios = one_for_each(claimed((*SCENARIOS, *FAULTS), cluster, lacking()))
        assert play_real(cluster, scenarios, tmp_path / "run") == []
    finally:
        lab.down("conformance", tmp_path / "runtime")
