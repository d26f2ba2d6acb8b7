"""Whole runs leave the user's files and servers alone. Each test makes its own stand-in server."""

import os
import socket
import sqlite3
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from stormcellar import Scenario, Service, eventually, operation, run
from stormcellar.harness.simulator.programs.isolation import projects

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]

SHORT = {"cluster": "sim", "seed": 1, "time_limit": 0.2, "rate": 20, "faults": []}
POWER = SHORT | {"time_limit": 3, "faults": ["power:all"], "fault_interval": 1}
MIGRATE = [sys.executable, "-c", "import sqlite3; sqlite3.connect('app.db').execute('CREATE TABLE ids (id)')"]
LITTER = 25
IN_C = """
import ctypes, os, struct, sys
libc = ctypes.CDLL(None)
def call(name, path):
    address = struct.pack("H", 1) + os.fsencode(path.replace("@", "\\0"))
    result = getattr(libc, name)(file := libc.socket(1, 1, 0), address, len(address))
    return file, result
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path)
    return tmp_path / "project"


@pytest.fixture
def own_server(tmp_path_factory):
    """The folder of a socket that is named like PostgreSQL's. Nobody may have connected in the end."""
    folder = tmp_path_factory.mktemp("own")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{folder}/.s.PGSQL.5432")
        listener.listen()
        listener.setblocking(False)
        yield folder
        with pytest.raises(BlockingIOError):
            listener.accept()


class Ledger(Scenario):
    def __init__(self):
        self.database = sqlite3.connect(
            os.environ.get("LEDGER", "app.db"), isolation_level=None, check_same_thread=False
        )
        self.database.execute(f"PRAGMA synchronous = {os.environ.get('SYNCHRONOUS', 'EXTRA')}")

    @operation
    def add(self, id):
        self.database.execute("INSERT INTO ids VALUES (?)", [id])

    @eventually(within="1s")
    def nothing_is_lost(self, history):
        kept = {id for (id,) in self.database.execute("SELECT id FROM ids")}
        assert {op.id for op in history.ok("add")} <= kept


class Acting(Scenario):
    """Runs the code in `ACT`, in the clients' process or inside a node."""

    @operation
    def act(self):
        exec(os.environ["ACT"], {})  # noqa: S102 -- the test's own lines


def rows(file):
    with closing(sqlite3.connect(file)) as database:
        return database.execute("SELECT count(*) FROM ids").fetchone()[0]


@pytest.mark.parametrize(("synchronous", "status"), [("EXTRA", "valid"), ("OFF", "invalid")])
def test_migrated_copy_meets_power(project, synchronous, status):
    service = Service(Ledger, cwd=project, prepare=MIGRATE, env={"SYNCHRONOUS": synchronous})
    result = run(service, **POWER, concurrency=1)
    assert result.status == status, result.text
    assert any("n1 changed project/app.db" in note for note in result.notes)
    assert "Error" not in (result.path / "nodes/n1-prepare-0.log").read_text()
    assert not any(project.iterdir())


def test_shared_database_is_real(project):
    result = run(Service(Ledger, cwd=project, prepare=MIGRATE, shared=[project / "app.db"]), **SHORT)
    assert result.valid, result.text
    assert not any("private" in note for note in result.notes)
    assert rows(project / "app.db") > 0


def test_temporary_database_is_named(project, tmp_path):
    migrate = [*MIGRATE[:2], MIGRATE[2].replace("app.db", str(tmp_path / "app.db"))]
    service = Service(Ledger, cwd=project, prepare=migrate, env={"LEDGER": tmp_path / "app.db"})
    result = run(service, **POWER, concurrency=1)
    assert any("no power failure reaches app.db" in note for note in result.notes), result.text
    assert rows(tmp_path / "app.db") > 0


class Littering(Scenario):
    """Leaves more temporary files than the 20 names that a recent Python tries for one."""

    def __init__(self):
        for _ in range(LITTER):
            tempfile.mkdtemp()

    @operation(reads=True)
    def idle(self):
        pass


def test_seed_meets_its_leftovers(project, tmp_path):
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    for runs in (1, 2):
        result = run(Service(Littering, cwd=project, env={"TMPDIR": temporary}), **SHORT)
        assert result.valid, result.text
        assert len(list(temporary.iterdir())) == runs * LITTER


def test_temporary_files_below_data(project):
    results = [run(Service(Littering, cwd=project, env={"TMPDIR": "{data}"}), **SHORT) for _ in range(2)]
    first, second = [
        {path.name for path in result.path.glob("nodes/data/n1/data/tmp*")} for result in results
    ]
    assert len(first) == LITTER
    assert first == second


def clients_doing(code, project, monkeypatch, prepare=MIGRATE):
    monkeypatch.setenv("ACT", code)
    server = [sys.executable, "-m", "http.server", "-b", "{host}", "{port}"]
    return run(Service(server, nodes=1, cwd=project, prepare=prepare), Acting, **SHORT)


@pytest.mark.parametrize(
    ("code", "prepare", "act"),
    [("import sqlite3; sqlite3.connect({!r})", (), "uses"), ("open({!r})", MIGRATE, "reads")],
)
def test_clients_cannot_use_copy(project, monkeypatch, code, prepare, act):
    result = clients_doing(code.format(str(project / "app.db")), project, monkeypatch, prepare)
    assert f"{act} {project}/app.db in the clients' process" in result.failures[0]
    assert not any(project.iterdir())


def test_clients_cannot_miss_upload(project, monkeypatch):
    upload = [sys.executable, "-c", "import os; os.mkdir('media'); open('media/a', 'w')"]
    result = clients_doing(f"import os; os.path.exists('{project}/media/a')", project, monkeypatch, upload)
    assert f"reads {project}/media/a in the clients' process" in result.failures[0]


def test_clients_log_privately(project, monkeypatch):
    result = clients_doing(f"open('{project}/debug.log', 'a').write('x')", project, monkeypatch, ())
    assert result.valid, result.text
    assert any("the clients changed project/debug.log" in note for note in result.notes)
    assert not any(project.iterdir())


@pytest.mark.parametrize("query", ["pass", "database.execute('SELECT * FROM ids')"])
def test_database_opened_at_import(project, monkeypatch, query):
    name = f"imported_{len(query)}"
    (project / f"{name}.py").write_text(f"""
import sqlite3, stormcellar
database = sqlite3.connect("{project}/app.db", check_same_thread=False)
database.execute("CREATE TABLE IF NOT EXISTS ids (id)")
class Reading(stormcellar.Scenario):
    @stormcellar.operation
    def read(self):
        {query}
""")
    monkeypatch.syspath_prepend(project)
    with closing((module := __import__(name)).database):
        server = [sys.executable, "-m", "http.server", "-b", "{host}", "{port}"]
        result = run(Service(server, nodes=1), module.Reading, **SHORT)
    assert result.valid if query == "pass" else "in the clients' process" in result.failures[0], result.text


@pytest.mark.parametrize(
    ("where", "code"),
    [
        ("prepare", "import psycopg2; psycopg2.connect('')"),
        ("node", "import psycopg2; psycopg2.connect('')"),
        ("clients", "import psycopg2; psycopg2.connect('')"),
        ("node", "import os, socket; socket.socket(1).connect(os.environ['PGHOST'] + '/.s.PGSQL.5432')"),
    ],
)
def test_real_socket_is_refused(project, own_server, monkeypatch, where, code):
    monkeypatch.setenv("PGHOST", str(own_server))
    monkeypatch.setenv("PGPORT", "5432")
    monkeypatch.delenv("PGHOSTADDR", raising=False)
    monkeypatch.setenv("ACT", code)
    if where == "node":
        result = run(Service(Acting), **SHORT)
    else:
        (project / "migrate.py").write_text(code)
        prepare = [sys.executable, "migrate.py"] if where == "prepare" else ()
        result = clients_doing(code, project, monkeypatch, prepare)
    place = "migrate.py:1: " if where == "prepare" else "test_isolation.py:"
    assert place in result.failures[0], result.text
    assert f"uses the Unix socket {own_server}/.s.PGSQL.5432" in result.failures[0]


@pytest.mark.parametrize("name", ["own.sock", "@stormcellar-test-{}"])
def test_own_sockets_work_in_c(project, monkeypatch, name):
    name = name.format(os.getpid())
    code = f"{IN_C}\nlibc.listen(call('bind', {name!r})[0], 1)\nsys.exit(call('connect', {name!r})[1])"
    result = clients_doing("pass", project, monkeypatch, [sys.executable, "-c", code])
    assert result.valid, result.text
    assert not any(project.iterdir())


def test_real_abstract_socket_is_refused(project, monkeypatch):
    name = f"stormcellar-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"\0{name}")
        prepare = [sys.executable, "-c", f"{IN_C}\ncall('connect', '@{name}')"]
        assert f"Unix socket @{name}" in clients_doing("pass", project, monkeypatch, prepare).failures[0]


def test_other_programs_change_copies(project, monkeypatch):
    (project / "a").write_text("precious")
    script = "echo more >> a && mkdir d && mv a d && sed -i s/more/less/ d/a && cat d/a > {data}/seen"
    result = clients_doing("pass", project, monkeypatch, ["sh", "-c", script])
    assert (result.path / "nodes/data/n1/data/seen").read_text() == "preciousless\n", result.text
    assert [(path.name, path.read_text()) for path in project.iterdir()] == [("a", "precious")]


@pytest.mark.needs("redis-server")
def test_other_program_cannot_reach_socket(project, own_server, monkeypatch):
    ping = ["redis-cli", "-s", f"{own_server}/.s.PGSQL.5432", "ping"]
    assert "redis-cli uses the Unix socket" in clients_doing("pass", project, monkeypatch, ping).failures[0]


@pytest.mark.parametrize(
    ("files", "here", "cwd", "found"),
    [
        ([], "a", "a", []),
        ([], "a", "b", ["b"]),
        (["a/app.py"], "a", "a", ["a"]),
        (["a/pyproject.toml"], "a/tests", "a/tests", ["a"]),
    ],
)
def test_projects_in_temporary_directory(tmp_path, monkeypatch, files, here, cwd, found):
    (tmp_path / here).mkdir(parents=True)
    for file in files:
        (tmp_path / file).touch()
    monkeypatch.chdir(tmp_path / here)
    assert projects(tmp_path / cwd, [tmp_path]) == [Path(tmp_path, name) for name in found]
