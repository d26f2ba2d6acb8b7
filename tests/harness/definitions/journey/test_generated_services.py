"""A sample of the judge's generated services, as whole searches against PostgreSQL."""

import sys

import pytest

from stormcellar import Postgres, Service, journey, run
from tests.support.box_office import MARKS, post
from tests.support.programs import generated_service

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]


@journey
def visit(node):
    assert post(node, "/ann") == 200


@pytest.mark.parametrize("number", [2, 3, 10, 11, 14, 15])
def test_only_planted_bug_is_found(number, tmp_path, monkeypatch):
    """The parts commit one by one, so a crash would leave any of these services half done."""
    monkeypatch.chdir(tmp_path)
    program = [sys.executable, generated_service.__file__, str(number)]
    service = Service(
        {"app": [*program, "{host}", "{port}"], "db": Postgres()},
        env={"DB": "{db_url}"},
        prepare={"app": [*program, "migrate"]},
    )
    result = run(service, visit, cluster="sim", seed=1, skip_faults=["kill"], keep_going=False, shrink=False)
    if (broken := generated_service.assembled(number)[1]) is None:
        assert result.valid, result.text
    else:
        assert result.status == "invalid", result.text
        assert result.cause.kinds[0] in (f"race: {broken}.value", "response: POST /ann")
