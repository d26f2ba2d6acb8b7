"""Remedies for hosts that cannot be entered."""

from __future__ import annotations

from dataclasses import replace

import pytest

from stormcellar.harness.cluster.doctor.examine import cannot_enter
from stormcellar.harness.hosts.ssh.errors import HostKeyError, LoginRefused, RemoteError, Unreachable
from stormcellar.harness.hosts.ssh.host import Host

FAR = Host("far", "10.0.0.1", user="me")
GATE = Host("gate", "10.0.0.2", 23, user="ops", via=FAR)
NODE = Host("n1", "10.0.0.3", user="root", via=GATE)


def refused_by(jump_host):
    error = LoginRefused("n1", f"jump host {jump_host}: refused")
    error.jump_host = jump_host
    return error


@pytest.mark.parametrize(
    ("error", "host", "remedy"),
    [
        (LoginRefused("n1", "refused"), replace(NODE, via=None), "ssh-copy-id -p 22 root@10.0.0.3"),
        (
            LoginRefused("n1", "refused"),
            NODE,
            "ssh-copy-id -o ProxyJump=me@10.0.0.1:22,ops@10.0.0.2:23 -p 22 root@10.0.0.3",
        ),
        (
            refused_by("gate"),
            NODE,
            "ssh-copy-id -o ProxyJump=me@10.0.0.1:22 -p 23 ops@10.0.0.2",
        ),
        (refused_by("far"), NODE, "ssh-copy-id -p 22 me@10.0.0.1"),
        (HostKeyError("n1", "differs"), NODE, ""),
        (
            RemoteError("n1", "odd"),
            replace(NODE, via=None, proxy_command="nc a 1"),
            "ssh -o ProxyCommand='nc a 1' -p 22 root@10.0.0.3 shows the problem",
        ),
        (Unreachable("n1", "gone"), NODE, "start it and its sshd, or correct its place in the hosts file"),
    ],
)
def test_remedy_behind_jump_hosts(error: RemoteError, host: Host, remedy: str) -> None:
    assert cannot_enter(error, host).remedy == remedy
