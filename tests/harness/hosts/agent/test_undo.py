"""Everything is undone, newest first, as far as that is possible."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from unittest import mock

import pytest

from stormcellar.harness.hosts.agent import undo
from stormcellar.harness.hosts.agent.context import HostError, Undoer, Value
from stormcellar.harness.hosts.agent.undo_log import UndoLog


def log_of(state_dir: Path, *kinds: str) -> UndoLog:
    log = UndoLog(state_dir / undo.LOG)
    for number, kind in enumerate(kinds):
        log.add(kind, {"number": number})
    return log


def undo_entries(state_dir: Path, undoers: Mapping[str, Undoer], set_aside: bool = False) -> undo.Undone:
    with mock.patch.object(undo, "UNDOERS", undoers):
        return undo.undo_entries(state_dir, set_aside)


def say(args: Value) -> str:
    return f"undone {args['number']}"


def refuse(args: Value) -> str:
    raise HostError("it is stuck")


def test_undo_newest_entry_first(tmp_path: Path) -> None:
    log_of(tmp_path, "a", "b", "a")
    assert undo_entries(tmp_path, {"a": say, "b": say}) == (["undone 2", "undone 1", "undone 0"], [])
    assert undo_entries(tmp_path, {"a": say, "b": say}) == ([], [])
    assert list(tmp_path.iterdir()) == []


def test_failed_undo_stays_in_log(tmp_path: Path) -> None:
    def broken(args: Value) -> str:
        raise KeyError("sprocket")

    log_of(tmp_path, "a", "stuck", "broken", "unknown", "a")
    undone, failed = undo_entries(tmp_path, {"a": say, "stuck": refuse, "broken": broken})
    assert undone == ["undone 4", "undone 0"]
    assert failed == [
        "unknown {'number': 3}: this version cannot undo it",
        "broken {'number': 2}: KeyError: 'sprocket'",
        "stuck {'number': 1}: it is stuck",
    ]
    assert undo_entries(tmp_path, {"stuck": say, "broken": say, "unknown": say}).undone == [
        "undone 3",
        "undone 2",
        "undone 1",
    ]


def test_unreadable_line_and_set_aside(
    tmp_path: Path,
) -> None:
    log_of(tmp_path, "a", "stuck")
    path = tmp_path / undo.LOG
    with path.open("ab") as file:
        file.write(b"\xff\0" + b"7" * 100 + b"\n")
    whole = path.read_bytes()
    line = f"line 3 of {path} is unreadable ('\\\\xff\\x00{'7' * 35}...'), so its fault may remain"
    asking = f"{line}: check the host for leftovers, then run harness heal --set-aside to use it again"
    stuck = "stuck {'number': 1}: it is stuck"
    assert undo_entries(tmp_path, {"a": say, "stuck": refuse}) == (["undone 0"], [stuck, asking])
    assert undo_entries(tmp_path, {"stuck": refuse}, set_aside=True) == ([], [stuck, asking])
    assert undo_entries(tmp_path, {"stuck": say}) == (["undone 1"], [asking])
    aside = tmp_path / "undo.jsonl.unreadable"
    aside.write_text("of the time before")
    told = f"{line}: moved to {aside}, so the host can be used again"
    assert undo_entries(tmp_path, {}, set_aside=True) == ([], [told])
    assert UndoLog(path).open() == []
    assert aside.read_bytes().startswith(whole)
    assert not path.exists()
    assert undo_entries(tmp_path, {}, set_aside=True) == ([], [])
    assert log_of(tmp_path, "a").open() == UndoLog(path).open() != []


def test_undo_that_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def hang(args: Value) -> str:
        time.sleep(60)
        return ""

    log_of(tmp_path, "a", "hangs")
    monkeypatch.setattr(undo, "UNDO_LIMIT_S", 0.05)
    undone, failed = undo_entries(tmp_path, {"a": say, "hangs": hang})
    assert (undone, failed) == (["undone 0"], ["hangs {'number': 1}: did not finish within 0.05 s"])
