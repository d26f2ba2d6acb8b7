from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType

import pytest

from stormcellar import marks
from stormcellar.marks import collected, sometimes


def test_marks_are_collected_apart() -> None:
    with collected() as outer:
        sometimes("before")
        with collected() as inner:
            sometimes("within")
        sometimes("after")
    assert (outer, inner) == ({"before": True, "after": True}, {"within": True})


def test_marks_are_collected_by_key() -> None:
    with collected(), marks.collected_by_key() as by_key:
        sometimes("of none")
        sometimes("of one", "a")
        sometimes("of two", "a", "b")
    assert by_key == {"a": {"of one", "of two"}, "b": {"of two"}}


def test_marks_of_other_processes_are_added() -> None:
    with collected() as found:
        sometimes("here")
        marks.add({"here": False, "there": True, "nowhere": False})
        assert marks.take() == {"here": True, "there": True, "nowhere": False}
    assert found == {}


@pytest.mark.parametrize("name", ["shop", "stormcellar.store.shop"])
def test_marks_are_declared_by_source(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = tmp_path / "shop.py"
    source.write_text(
        f'sometimes("{name}", key)\n'
        f"if at_night: sometimes('it was \"{name}\"')\n"
        f'sometimes(\n    "a long {name}",\n)\n'
        "sometimes(computed)\n"
    )
    module = ModuleType(name)
    vars(module).update(__file__=str(source), sometimes=sometimes)
    monkeypatch.setitem(sys.modules, name, module)
    is_ours = name != "shop"
    with collected() as found:
        marks.declare(of_store=not is_ours)
        assert name not in found
        marks.declare(of_store=is_ours)
    assert found.items() >= {name: False, f'it was "{name}"': False, f"a long {name}": False}.items()
