"""A journey also aims at periodic jobs, and at the variables that threads share."""

import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar import Postgres, Service, journey, run
from tests.support import programs
from tests.support.box_office import MARKS, post

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]


@journey
def add_one(node):
    post(node, "/5")


@journey
def add_two(node):
    post(node, "/5")
    post(node, "/7")


@journey
def change_and_read(node):
    post(node, "/5")
    with urlopen(node.url) as response:
        response.read()


CASES = {
    "rollup": (add_one, "race: totals.amount"),
    "lease": (add_one, "crash: jobs.state"),
    "reaper": (add_one, "crash: jobs.state"),
    "user": (add_two, "race: jobs.amount"),
    "memo": (change_and_read, "stale: GET /"),
}


@pytest.mark.parametrize(
    ("case", "version"),
    [
        ("rollup", "broken"),
        ("rollup", "correct"),
        ("lease", "broken"),
        ("lease", "correct"),
        ("reaper", "broken"),
        ("reaper", "correct"),
        ("user", "broken"),
        ("user", "correct"),
        ("memo", "broken"),
        ("memo", "correct"),
    ],
)
def test_work_beside_the_statements(case, version, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    walk, name = CASES[case]
    bug = "yes" if version == "broken" else ""
    program = [sys.executable, "routines.py"]
    nodes = {"app": [*program, "{host}", "{port}"], "db": Postgres()}
    if walk is add_one:
        nodes["worker"] = [*program, "work"]
    env = {"DB": "{db_url}", "CASE": case, "BUG": bug}
    service = Service(
        nodes, env=env, prepare={"app": [*program, "migrate"]}, cwd=Path(programs.__file__).parent
    )
    skipped = ["twins", "holds"] if name.startswith("crash") else ["steps"]
    result = run(service, walk, cluster="sim", seed=1, keep_going=False, shrink=False, skip_aims=skipped)
    assert result.status == ("invalid" if bug else "valid"), result.text
    if bug:
        assert result.cause.kinds == (name,)
