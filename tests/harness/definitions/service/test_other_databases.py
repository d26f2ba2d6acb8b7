"""An application must not use a database of which the run knows nothing."""

import sys
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import pytest
import redis

from stormcellar import Node, Redis, Service, journey, run
from stormcellar.checkers.notes import DataElsewhere
from tests.support.programs import visits
from tests.support.servers import running

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc", "redis-server")]


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@journey
def visit(node):
    urlopen(f"{node.url}/visit", b"").close()


def search(other, cluster, **options):
    app = [sys.executable, visits.__file__, "{host}", "{port}", "{cache}", other]
    return run(
        Service({"app": app, "cache": Redis()}, **options), visit, cluster=cluster, skip_faults=["kill"]
    )


@pytest.mark.parametrize("by_port", [True, False])
def test_other_server_is_refused(by_port):
    with TemporaryDirectory() as folder, running(Redis(unixsocket=f"{folder}/s")) as own:
        address, name = (own.address, own.port) if by_port else (f"{folder}/s", f"{folder}/s")
        with redis.Redis(own.host, own.port) as db:
            result = search(address, "local")
            assert result.status == "failed"
            assert f"outside=[{name!r}]" in result.text
            assert db.get("visits") is None
            assert search(address, "local", outside=[name]).valid
            assert db.get("visits")


@pytest.mark.parametrize("cluster", ["sim", "local"])
@pytest.mark.parametrize("file", ["{data}/shop.db", "shop.db"])
def test_sqlite_makes_journey_vacuous(cluster, file):
    result = search(file, cluster)
    assert result.status == "vacuous", result.text
    assert DataElsewhere("shop.db") in result.typed_notes


def test_named_sqlite_is_allowed():
    assert search("{data}/shop.db", "sim", outside=["shop.db"]).valid


def test_own_command_of_database_counts(tmp_path):
    service = Service({"app": ["app", "{port}", "postgres"], "db": ["mongod"], "cache": Redis()})
    nodes = [Node(name, "", 0, str(tmp_path / name)) for name in service.nodes]
    assert service.watch_other_data(nodes)() == ["db"]


@pytest.mark.parametrize("outside", ["a.db", [0], ["localhost:5432"], ["var/a.db"], [True]])
def test_wrong_outside_is_refused(outside):
    with pytest.raises(ValueError, match="outside"):
        Service(["app"], outside=outside)
