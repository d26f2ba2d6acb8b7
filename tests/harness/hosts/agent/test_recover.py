"""Recovering a host from an agent that still runs, or has just ended."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from stormcellar.harness.hosts.agent import reconnect, undo
from stormcellar.harness.hosts.agent.deadline import CHECKS_MIN
from stormcellar.harness.hosts.agent.linux.proc import identify
from stormcellar.harness.hosts.agent.lock import Lock
from stormcellar.harness.hosts.agent.recover import recover
from stormcellar.harness.hosts.agent.undo import LOG
from stormcellar.harness.hosts.agent.undo_log import UndoLog

STILL_S = 1000.0
"""How long the machine stands still at each look: longer than anything is waited for."""


@pytest.fixture
def signals(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The signals sent on a stalling machine, on which this process is the agent."""
    sent: list[int] = []
    clock = [0.0]
    for module in ("recover", "reconnect"):
        monkeypatch.setattr(f"stormcellar.harness.hosts.agent.{module}.unshare_mounts", lambda: "")
    monkeypatch.setattr(undo, "UNDOERS", {"mark": lambda args: "the mark was removed"})
    monkeypatch.setattr(os, "kill", lambda pid, number: sent.append(number))
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: clock.append(clock.pop() + STILL_S))
    return sent


def held(state_dir: Path, monkeypatch: pytest.MonkeyPatch, looks: int) -> None:
    """The lock of an agent that is gone after so many checks, and has undone nothing."""
    holder = Lock(state_dir)
    assert holder.take()
    holder.write({"holder": identify(os.getpid()), "token": "ours"})
    UndoLog(state_dir / LOG).add("mark", {})
    take, taken = Lock.take, []

    def look(lock: Lock) -> bool:
        taken.append(lock)
        if len(taken) == looks:
            os.close(holder._file)
        return take(lock)

    monkeypatch.setattr(Lock, "take", look)


def test_recover_waits_during_stall(
    signals: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held(tmp_path, monkeypatch, looks=CHECKS_MIN)
    healed = {"ended": os.getpid(), "undone": ["the mark was removed"], "failed": []}
    assert recover(tmp_path) == healed
    assert set(signals) == {signal.SIGTERM}


def test_recover_kills_stuck_agent(
    signals: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held(tmp_path, monkeypatch, looks=1000)
    failed = [f"the fault agent of another run (process {os.getpid()}) does not end"]
    assert recover(tmp_path) == {"ended": None, "undone": [], "failed": failed}
    assert signals == [signal.SIGTERM] * (CHECKS_MIN + 1) + [signal.SIGKILL] * (CHECKS_MIN + 1)


def test_reconnect_waits_during_stall(
    signals: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held(tmp_path, monkeypatch, looks=CHECKS_MIN)
    why = "its processes were killed, or the host restarted"
    ended = {"ended": why, "undone": ["the mark was removed"], "failed": []}
    assert reconnect._exit_report(tmp_path, "ours") == ended
