"""Journeys and scenarios of a service with `SQLite()`."""

import sqlite3
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from stormcellar import Scenario, Service, SQLite, invariant, journey, operation, run
from stormcellar.errors import InvalidInput
from tests.support.programs import sqlite_shop

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc")]


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def shop(begin, *options):
    app = [sys.executable, *options, sqlite_shop.__file__, "{host}", "{port}"]
    return Service({"app": app, "db": SQLite()}, env={"DATABASE": "{db_path}", "BEGIN": begin})


def post(node):
    with closing(HTTPConnection(node.host, node.port)) as connection:
        connection.request("POST", "/orders")
        return connection.getresponse().status


@journey(strict=True)
def sell_out(node):
    assert [post(node) for _ in range(3)] == [201, 201, 409]


class Orders(Scenario):
    @operation
    def order(self, node):
        status = post(node)
        assert status != 500
        return status

    @invariant
    def nothing_is_oversold(self, history):
        assert [call.result for call in history.ok("order")].count(201) <= 2


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_lost_update_is_explained(cluster):
    result = run(shop(""), sell_out, cluster=cluster, seed=1, keep_going=False)
    assert result.status == "invalid", result.text
    for part in ("Lost update", "items.stock", "sqlite_shop.py:23", "BEGIN IMMEDIATE"):
        assert part in result.text


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_holds_cause_no_lock_timeout(cluster):
    result = run(shop("BEGIN IMMEDIATE"), sell_out, cluster=cluster, seed=1)
    assert result.valid, result.text
    assert "a lock in the application" not in result.text


def test_refused_upgrade_is_found():
    result = run(shop("BEGIN"), sell_out, cluster="sim", seed=1, keep_going=False, shrink=False)
    assert result.status == "invalid", result.text
    assert "database is locked" in result.text
    assert "BEGIN IMMEDIATE" in result.text


def test_unseen_statements_do_not_pass():
    result = run(shop("", "-I"), sell_out, cluster="local", seed=1)
    assert result.status == "vacuous", result.text


def test_own_file_stays_untouched(tmp_path):
    with closing(sqlite3.connect(own := tmp_path / "own.db")) as db:
        db.execute("CREATE TABLE mine (a)")
    before = own.read_bytes()
    migrate = [sys.executable, "-c", "import sqlite3; sqlite3.connect('own.db').execute('DROP TABLE mine')"]
    service = Service({"app": [sys.executable, "{port}"], "db": SQLite()}, prepare=migrate)
    result = run(service, sell_out, cluster="local")
    assert result.status == "failed"
    assert "outside=['own.db']" in result.text
    assert "Traceback" in (result.path / "nodes" / "app-prepare.log").read_text()
    assert own.read_bytes() == before


@pytest.mark.parametrize(("begin", "status"), [("", "invalid"), ("BEGIN IMMEDIATE", "valid")])
def test_scenario_needs_the_lock(begin, status):
    result = run(shop(begin), Orders, cluster="sim", seed=1, runs=6, jobs=1, keep_going=False, shrink=False)
    assert result.status == status, result.text


def test_workers_race_on_plain_file():
    env = {"DATABASE": "{data}/db", "BEGIN": "", "FORK": 1, "TIMEOUT": 5}
    service = Service({"app": [sys.executable, sqlite_shop.__file__, "{host}", "{port}"]}, env=env)
    result = run(service, Orders, cluster="sim", seed=1, runs=3, faults=[], jobs=1, shrink=False)
    assert result.status == "invalid", result.text
    assert "nothing_is_oversold failed" in result.text


@pytest.mark.parametrize("fault", ["kill:db", "reset:request@db"])
def test_file_takes_no_faults(fault):
    with pytest.raises(InvalidInput, match="inside your programs"):
        run(shop(""), Orders, cluster="sim", seed=1, faults=[fault])
