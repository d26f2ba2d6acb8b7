"""A journey of the happy path finds the races that need a limit, a mirror image or another actor."""

import json
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from stormcellar import Service, SQLite, journey, run
from tests.support.programs import club

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc"),
    pytest.mark.usefixtures("shared_imports"),
]
SEARCH = {"cluster": "sim", "seed": 1, "skip_aims": ["steps", "holds"]}


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def service(is_locked):
    app = [sys.executable, club.__file__, "{host}", "{port}"]
    return Service(
        {"app": app, "db": SQLite()}, env={"DATABASE": "{db_path}", "LOCKED": "1" if is_locked else ""}
    )


def post(node, path, user, **body):
    with closing(HTTPConnection(node.host, node.port)) as connection:
        connection.request("POST", path, json.dumps(body), {"X-Auth-User": user})
        assert connection.getresponse().status < 400


@journey
def happy_path(node):
    post(node, "/buy", "bob", quantity=2)
    post(node, "/pay", "ann", basket=1)
    post(node, "/remove", "ann", name="bob")


def test_each_derivation_finds_its_race():
    result = run(service(is_locked=False), happy_path, **SEARCH)
    findings = {each.cause.kinds[0]: each for each in (result, *result.others) if each.cause}
    accounts = {
        "race: products.stock": "request 1 of the journey: the request first ran 4 times",
        "race: tills.sales": "with another login and another row of baskets",
        "race: missing row in owners": "mirror image",
    }
    assert findings.keys() == accounts.keys(), result.text
    for name, account in accounts.items():
        assert account in " ".join(findings[name].text.split())
    assert run(service(is_locked=False), happy_path, plan=result.path).cause == result.cause


def test_locked_club_is_quiet():
    result = run(service(is_locked=True), happy_path, **SEARCH)
    assert result.valid, result.text
    assert "3 of 3 conflicting pairs" in "\n".join(result.notes)
