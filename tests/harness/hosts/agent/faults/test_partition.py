"""The evidence of a partition after late calls."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.hosts.agent.context import Context
from stormcellar.harness.hosts.agent.faults import partition
from stormcellar.harness.hosts.agent.linux import iptables
from stormcellar.harness.hosts.agent.linux.iptables import Counted
from stormcellar.harness.hosts.agent.undo_log import UndoLog


def test_heard_waits_for_late_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    context = Context(tmp_path, UndoLog(tmp_path / "undo.jsonl"))
    counts = iter([0, 0, 8])
    soon = Counted("10.77.0.3", True, 1)
    monkeypatch.setattr(iptables, "counts", lambda *given: [soon, Counted("10.77.0.2", True, next(counts))])
    dropped = {"10.77.0.3": 1, "10.77.0.2": 8}
    assert partition.heard(context, {"wanted": []}) == {"heard": [], "dropped": dropped}
    monkeypatch.setattr(partition, "HEARD_LIMIT_S", 0.05)
    monkeypatch.setattr(iptables, "counts", lambda *given: [Counted("10.77.0.2", True, 0)])
    assert partition.heard(context, {"wanted": []}) == {"heard": [], "dropped": {"10.77.0.2": 0}}
