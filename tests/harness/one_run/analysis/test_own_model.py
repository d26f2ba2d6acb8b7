"""`--model MODULE:CLASS`."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.history_file import FileCheck

CLASS = """
from stormcellar.checkers.models import ILLEGAL, Model

class Switch(Model):
    operations = {"increment"}
    initial = False

    def step(self, state, f, value):
        return ILLEGAL if state else True

class Endless(Switch):
    def step(self, state, f, value):
        while True:
            try:
                state = f
            except Exception:
                return ILLEGAL
"""
HISTORY = """{"process": 0, "f": "increment", "value": 1}
{"process": 0, "type": "ok", "f": "increment", "value": 1}
"""


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "switches", raising=False)
    (tmp_path / "h").write_text(HISTORY)
    (tmp_path / "switches.py").write_text(CLASS)
    return tmp_path


def test_operations_keep_their_names(here: Path) -> None:
    """The built-in counter calls this one `add`."""
    assert FileCheck(model="switches:Switch").run("h").status is Status.VALID
    (here / "h").write_text(HISTORY * 2)
    assert FileCheck(model="switches:Switch").run("h").status is Status.INVALID


@pytest.mark.slow
def test_time_limit_in_slow_step() -> None:
    assert FileCheck(model="switches:Endless", seconds=1).run("h").status is Status.UNKNOWN


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("class Switch", "class Other", "Switch"),
        ("(Model)", "", "Model"),
        ("    initial = False", "", "initial"),
        ("= False", "= []", "tuple"),
        ('{"increment"}', '"increment"', "names"),
        ("def step", "def stop", "step"),
        ("import ILLEGAL", "import NOTHING", "NOTHING"),
        ("else True", "else Treu", "switches.py, line 9"),
    ],
)
def test_wrong_class_is_refused(here: Path, old: str, new: str, named: str) -> None:
    text = CLASS.partition("class Endless")[0]
    assert old in text
    (here / "switches.py").write_text(text.replace(old, new))
    with pytest.raises(HistoryError, match=named):
        FileCheck(model="switches:Switch").run("h")
