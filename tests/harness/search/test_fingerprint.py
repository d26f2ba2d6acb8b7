"""Which files make a project another one."""

import os
import sys
from pathlib import Path

import pytest

from stormcellar.harness.search.fingerprint import take_fingerprint

LIBRARY = "venv/lib/site-packages"


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for file in ("app.py", "settings.json", "venv/pyvenv.cfg", f"{LIBRARY}/orm.py"):
        write(file, "old")
        os.utime(file, ns=(1, 1))
    write(f"{LIBRARY}/orm-1.dist-info/RECORD", "old")
    os.utime(f"{LIBRARY}/orm-1.dist-info/RECORD", ns=(2, 2))


def write(file, text):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    Path(file).write_text(text)


def taken(*written):
    """The fingerprint of a command that has `written` these files."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [LIBRARY])
        made = take_fingerprint((), {}, [Path()], [Path("runs")], sys.maxsize)
    return type(made)(made.settings, made.files, frozenset(map(os.path.realpath, written)))


@pytest.mark.parametrize(
    ("file", "text", "matters"),
    [
        ("app.py", "new", True),
        ("app.py", "old", False),
        ("settings.json", "new", True),
        ("migrations/versions/second.py", "new", True),
        ("templates/page.html", "new", True),
        (f"{LIBRARY}/orm.py", "new", True),
        (f"{LIBRARY}/orm-1.dist-info/RECORD", "new", True),
        ("runs/races/report.html", "new", False),
        ("junit.xml", '<?xml version="1.0"?><testsuites>', False),
        ("fixture.xml", '<?xml version="1.0"?><rows>', True),
    ],
)
def test_edit_between_commands(file, text, matters):
    old = taken()
    write(file, text)
    assert taken().changed_files(old) == ([os.path.realpath(file)] if matters else [])


def test_outputs_of_tests_differ():
    write("shop.sqlite3", "first")
    write("uploads/first", "")
    old = taken("shop.sqlite3", "uploads/first")
    write("shop.sqlite3", "second")
    write("uploads/second", "")
    assert not taken("shop.sqlite3", "uploads/second").changed_files(old)


@pytest.mark.parametrize("file", ["settings.json", "new.py"])
def test_edit_during_a_command(file):
    old = taken()
    write(file, "new")
    assert taken(file).changed_files(old)


def test_unknown_version_is_not_trusted():
    assert taken().changed_files(taken("app.py"))
