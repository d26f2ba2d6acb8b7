"""Which files make a project another one."""

import os
import sys
from pathlib import Path

import pytest

from stormcellar.harness.search import fingerprint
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


def test_fresh_checkout_is_unchanged():
    """In CI, each file has a new time, and uv notes such a time when it installs the project itself."""

    def checked_out(time_ns):
        write("bundle.js", "x" * 5_000_000)
        os.utime("bundle.js", ns=(time_ns, time_ns))
        record = f"shop/__init__.py,sha256=same,0\nshop-1.dist-info/uv_cache.json,sha256={time_ns},137\n"
        write(f"{LIBRARY}/shop-1.dist-info/RECORD", record)
        return taken()

    assert not checked_out(5).changed_files(checked_out(6))


@pytest.mark.parametrize("read_max", [0, 5_000_000])
def test_edit_of_large_file(read_max, monkeypatch):
    """The edit keeps the size, and counts whether the file is read or not."""
    monkeypatch.setattr(fingerprint, "LARGE_READ_BYTES_MAX", read_max)
    write("places.db", "x" * 5_000_000)
    os.utime("places.db", ns=(1, 1))
    old = taken()
    write("places.db", "y" * 5_000_000)
    assert taken().changed_files(old) == [os.path.realpath("places.db")]


def test_variables_of_one_job():
    def settings(**variables):
        return take_fingerprint((), variables, [], [], 0).settings

    names = "GITHUB_RUN_ID", "GITHUB_ENV", "RUNNER_TRACKING_ID", "INVOCATION_ID", "SYSTEMD_EXEC_PID"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [])
        assert settings(**dict.fromkeys(names, "1")) == settings(**dict.fromkeys(names, "2"))
        assert settings(DATABASE_URL="1") != settings(DATABASE_URL="2")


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


@pytest.mark.parametrize(
    ("file", "matters"),
    [("runs/pytest/test-a/20261230T045640.317Z/nodes/data/db/first.sql", False), ("runs/queries.sql", True)],
)
def test_other_run_on_import_path(monkeypatch, file, matters):
    """Another search may keep its runs in a folder from which we import."""
    monkeypatch.setattr(sys, "path", ["checkout"])
    write("checkout/support.py", "old")
    before = take_fingerprint((), {}, [], [], sys.maxsize)
    write(f"checkout/{file}", "new")
    assert (take_fingerprint((), {}, [], [], sys.maxsize).digest != before.digest) == matters
