"""When a lab counts as up, without one."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from stormcellar.harness.hosts.agent.deadline import CHECKS_MIN
from stormcellar.harness.hosts.agent.linux.proc import Identity
from stormcellar.harness.hosts.netns import lab, state
from stormcellar.harness.hosts.netns.client import ClientNamespace
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.netns.layout import LabError, layout_of
from stormcellar.harness.hosts.ssh.host import Host

KEEPER = Identity(1, 1, "boot")


@pytest.fixture
def blue(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    """On a machine that stands still at each look, for longer than anything is waited for."""
    clock = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: clock.append(clock.pop() + 1000))
    monkeypatch.setattr(state, "is_alive", lambda init: True)
    return Lab("blue", layout_of("blue", 3, tmp_path), ClientNamespace(tmp_path))


def test_ready_after_stall(blue: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def answers(host: Host) -> bool:
        asked.append(host.name)
        return asked.count(host.name) > 2

    monkeypatch.setattr(lab, "_answers", answers)
    lab._wait_until_ready(blue, KEEPER)
    assert asked == ["n1"] * 3 + ["n2"] * 3 + ["n3"] * 3


def test_silent_host_is_named(blue: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def answers(host: Host) -> bool:
        asked.append(host.name)
        return host.name == "n1"

    monkeypatch.setattr(lab, "_answers", answers)
    log = blue.layout.directory / "hosts/n2/log"
    log.parent.mkdir(parents=True)
    log.write_text("no keys\n\n")
    with pytest.raises(LabError, match=r"^host n2 of lab blue does not answer: no keys$"):
        lab._wait_until_ready(blue, KEEPER)
    assert asked == ["n1", *["n2"] * (CHECKS_MIN + 1)]


def test_ended_init_is_reported(blue: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []
    monkeypatch.setattr(lab, "_answers", lambda host: asked.append(host.name))
    monkeypatch.setattr(state, "is_alive", lambda init: False)
    blue.layout.log.parent.mkdir(parents=True, exist_ok=True)
    blue.layout.log.write_text("no bridge\n")
    with pytest.raises(LabError, match=r"^lab blue cannot be set up: no bridge$"):
        lab._wait_until_ready(blue, KEEPER)
    assert asked == ["n1"]
