"""The user's environment cannot lead a bundled description to other data or servers."""

import importlib
import pkgutil
import socket
import subprocess
from contextlib import suppress

import psycopg
import pytest

from stormcellar import systems
from stormcellar.harness.cluster.local.child_process import Program
from stormcellar.harness.definitions.database.inherited import inherited_by
from stormcellar.harness.servers.reproducer.script import without_foreign_variables
from stormcellar.systems import Database, Node
from stormcellar.systems.compatible.postgresql import PostgresqlCompatible
from stormcellar.systems.etcd import Etcd
from stormcellar.systems.patroni import Patroni
from stormcellar.systems.postgresql import Postgresql
from stormcellar.systems.postgresql_logical import PostgresqlLogical

FOREIGN = {"ETCD_CONFIG_FILE", "PGDATA", "MYSQL_HOME", "PATRONI_SCOPE", "http_proxy", "PATH_OF_MINE"}
KNOWN = {"LC_PAPER", "STORMCELLAR_TAG"}


@pytest.fixture(autouse=True)
def _variables(monkeypatch):
    for name in FOREIGN | KNOWN:
        monkeypatch.setenv(name, "C")


def seen_in(output: str) -> set[str]:
    return {line.partition("=")[0] for line in output.splitlines()} & (FOREIGN | KNOWN)


@pytest.mark.slow
def test_bundled_servers_inherit_known_variables():
    modules = [each.name for each in pkgutil.iter_modules(systems.__path__) if not each.ispkg]
    values = []
    for name in modules:
        with suppress(ModuleNotFoundError):  # its client library is optional
            values += vars(importlib.import_module(f"{systems.__name__}.{name}")).values()
    kinds = {value for value in values if isinstance(value, type) and issubclass(value, Database)}
    servers = [kind for kind in kinds if kind.commands is not Database.commands]
    assert {Etcd, Patroni, Postgresql} < set(servers)
    for kind in servers:
        assert inherited_by(kind).keys() & (FOREIGN | KNOWN) == KNOWN, kind


def test_own_commands_inherit_everything():
    class Tuned(Etcd):
        port = 1

    class Wrapped(Etcd):
        def commands(self, node, nodes):
            return {"etcd": "my-etcd"}

    assert inherited_by(Tuned()).keys().isdisjoint(FOREIGN)
    assert inherited_by(Wrapped()).keys() >= FOREIGN
    assert inherited_by(PostgresqlCompatible()).keys() >= FOREIGN


@pytest.mark.real
def test_program_gets_the_descriptions_variables(tmp_path):
    log, inherited = tmp_path / "log", inherited_by(Etcd())
    program = Program("n1", ["env"], {"PGDATA": "ours"}, None, log, inherited=inherited)
    assert program._popen.wait() == 0
    assert seen_in(log.read_text()) == {*KNOWN, "PGDATA"}


@pytest.mark.real
def test_script_passes_on_known_variables():
    script = "\n".join([*without_foreign_variables(Etcd()), "env"])
    assert seen_in(subprocess.check_output(["bash", "-c", script], text=True)) == KNOWN


@pytest.mark.real
@pytest.mark.parametrize("kind", [Postgresql, PostgresqlLogical, Patroni, PostgresqlCompatible])
@pytest.mark.parametrize("variable", ["PGHOSTADDR", "PGSERVICE"])
def test_libpq_connects_to_the_node(kind, variable, monkeypatch, tmp_path):
    """Our own socket holds the port without listening, so the error names the address that was tried."""
    (tmp_path / "services").write_text("[mine]\nhostaddr=127.0.0.2\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    monkeypatch.setenv(variable, {"PGHOSTADDR": "127.0.0.2", "PGSERVICE": "mine"}[variable])
    database = kind()
    database.secret = "secret"
    with socket.socket() as node, socket.socket() as other:
        node.bind(("127.0.0.1", 0))
        port = node.getsockname()[1]
        other.bind(("127.0.0.2", port))
        with pytest.raises(psycopg.OperationalError) as refusal:
            database.connect(Node("n1", "127.0.0.1", port))
    assert "127.0.0.1" in str(refusal.value)
    assert "127.0.0.2" not in str(refusal.value)
