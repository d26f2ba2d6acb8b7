"""Waiting with deadlines, on a machine that may stall."""

from __future__ import annotations

import pytest

from stormcellar.harness.hosts.agent import deadline


class Machine:
    """A clock, and the duration of each reading."""

    def __init__(self, look_s: float) -> None:
        self.now = 0.0
        self.looks = 0
        self._look_s = look_s

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def look(self) -> bool:
        self.looks += 1
        self.now += self._look_s
        return False


@pytest.fixture
def machine(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine(request.param)
    monkeypatch.setattr(deadline, "time", machine)
    return machine


@pytest.mark.parametrize("machine", [0.001], indirect=True)
def test_wait_until_deadline(machine: Machine) -> None:
    assert not deadline.wait_until(machine.look, limit_s=1, poll_s=0.009)
    assert machine.now == pytest.approx(1, rel=0.05)


@pytest.mark.parametrize("machine", [0.3, 5.0], indirect=True)
def test_wait_checks_often_during_stall(machine: Machine) -> None:
    assert not deadline.wait_until(machine.look, limit_s=1, poll_s=0.01)
    assert machine.looks == deadline.CHECKS_MIN


@pytest.mark.parametrize("machine", [5.0], indirect=True)
def test_wait_sees_late_change(machine: Machine) -> None:
    assert deadline.wait_until(lambda: machine.look() or machine.looks == 3, limit_s=1, poll_s=0.01)


def test_wait_when_already_true() -> None:
    assert deadline.wait_until(lambda: True, limit_s=0, poll_s=600)
