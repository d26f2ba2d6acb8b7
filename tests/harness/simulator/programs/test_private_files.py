"""A simulated process changes only private copies of the files outside of its directory."""

import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from tests.support.programs import file_changes
from tests.support.programs.snippets import Machine
from tests.support.seeds import seeds

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]

SYNC = "import os; os.fsync(os.open('.', os.O_RDONLY))"


@pytest.fixture
def project(tmp_path):
    file_changes.fill(tmp_path / "project")
    return tmp_path / "project"


@pytest.fixture
def machine(tmp_path, project):
    """Also checks that the project is untouched in the end."""

    def facts():
        return file_changes.state(project), [path.lstat().st_ctime_ns for path in sorted(project.rglob("*"))]

    with closing(sqlite3.connect(project / "app.db")) as database:
        database.executescript("CREATE TABLE notes (text); INSERT INTO notes VALUES ('precious')")
    before = facts()
    (tmp_path / "machine").mkdir()
    with Machine(tmp_path / "machine", project=project) as machine:
        yield machine
    assert facts() == before


@pytest.mark.parametrize("seed", seeds(6))
def test_changes_look_as_on_linux(seed, machine, tmp_path):
    subprocess.run(["cp", "-a", machine.project, tmp_path / "twin"], check=True)
    words = [sys.executable, file_changes.__file__, str(seed)]
    real = subprocess.run(words, cwd=tmp_path / "twin", capture_output=True, text=True, check=True).stdout
    code = f"import runpy; runpy.run_path({file_changes.__file__!r})['main']({seed})"
    assert machine.run(code).splitlines() == real.splitlines()


def test_copy_survives_restart(machine):
    machine.run("import os; open('a', 'a').write('!'); os.remove('b')")
    assert machine.run("import os; print(open('a').read(), os.path.exists('b'))") == "original a! False\n"


@pytest.mark.parametrize("then", ["", SYNC], ids=["no sync", "synced name"])
def test_power_keeps_original_contents(machine, then):
    machine.run(f"open('a', 'w').write('unsynced')\n{then}")
    machine.lose_power()
    assert machine.run("print(open('a').read())") == "original a\n"


@pytest.mark.parametrize(("then", "is_back"), [("", True), (SYNC, False)], ids=["no sync", "synced"])
def test_power_undoes_unsynced_removal(machine, then, is_back):
    machine.run(f"import os; os.remove('a')\n{then}")
    machine.lose_power()
    assert machine.run("import os; print(os.path.exists('a'))") == f"{is_back}\n"


@pytest.mark.parametrize("journal", ["TRUNCATE", "WAL"])
@pytest.mark.parametrize(("synchronous", "rows"), [("FULL", 2), ("OFF", 1)])
def test_sqlite_meets_power_failure(machine, journal, synchronous, rows):
    connect = "import os, sqlite3; db = sqlite3.connect('app.db', isolation_level=None)"
    script = f"PRAGMA journal_mode={journal}; PRAGMA synchronous={synchronous}; INSERT INTO notes VALUES (1)"
    assert machine.run(f"{connect}; db.executescript({script!r}); os._exit(0)") == ""
    machine.lose_power()
    assert machine.run(f"{connect}; print(*db.execute('SELECT count(*) FROM notes'))") == f"({rows},)\n"


def test_sync_keeps_locks_of_file(machine):
    code = """
import fcntl, os
file = os.open("a", os.O_RDWR)
fcntl.lockf(file, fcntl.LOCK_EX)
os.fsync(file)
if not os.fork():
    try:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print("locked")
    os._exit(0)
os.wait()
"""
    assert machine.run(code) == "locked\n"


def test_full_disk_reaches_copy(machine):
    machine.host.fill(True)
    assert "No space left" in machine.run("with open('a', 'a') as file: file.write('more' * 100)")


def test_link_from_home_is_followed(machine):
    (machine.home / "way").symlink_to(machine.project)
    code = f"open({str(machine.home / 'way/a')!r}, 'w').write('new'); print(open('a').read())"
    assert machine.run(code) == "new\n"


def test_unique_names_in_c(machine):
    code = """
import ctypes, os
for make in (ctypes.CDLL(None).mkstemp, ctypes.CDLL(None).mkdtemp):
    make(name := ctypes.create_string_buffer(b"d/XXXXXX"))
    print(os.path.isfile(name.value), os.path.isdir(name.value))
"""
    assert machine.run(code) == "True False\nFalse True\n"


def test_renaming_own_directory_stops(machine):
    output = machine.run("import os\nos.rename('d', 'old')")
    assert f"snippet.py:2: `os.rename('d', 'old')` renames your directory {machine.project}/d," in output


def test_bytecode_is_really_written(tmp_path, project):
    (project / "module.py").write_text("")
    (tmp_path / "machine").mkdir()
    with Machine(tmp_path / "machine", project=project) as machine:
        assert machine.run("import py_compile; py_compile.compile('module.py')") == ""
    assert [path.suffix for path in (project / "__pycache__").iterdir()] == [".pyc"]
