"""Bugs in a worker's start, its polls, its timers and its count of attempts are found by aimed tries."""

import sys
from pathlib import Path

import psycopg
import pytest

from stormcellar import Postgres, Scenario, Service, eventually, journey, operation, run
from stormcellar.harness.search.fuzz.search import RandomRuns
from tests.support.box_office import MARKS, post

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]
PROGRAM = [sys.executable, str(Path(__file__).parents[3] / "support/programs/printers.py")]
SEARCH = {
    "cluster": "sim",
    "seed": 1,
    "keep_going": False,
    "shrink": False,
    "skip_aims": ["twins", "variations"],
}


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def printers(bug):
    programs = {
        "app": [*PROGRAM, "serve", "{host}", "{port}"],
        "worker": [*PROGRAM, "work"],
        "db": Postgres(),
    }
    return Service(programs, env={"DB": "{db_url}", "BUG": bug}, prepare={"app": [*PROGRAM, "migrate"]})


@journey
def print_a_page(node):
    post(node, "/page")


@pytest.mark.parametrize(("bug", "kills"), [("start", 1), ("attempts", 2), ("none", 0)])
def test_journey_finds_the_lost_job(bug, kills):
    result = run(printers(bug), print_a_page, **SEARCH)
    assert (result.status, len(result.ledger)) == ("invalid" if kills else "valid", kills), result.text


class Printing(Scenario):
    @operation
    def submit(self, node, id):
        post(node, f"/{id}")

    @eventually(within="5s")
    def each_job_is_printed(self, db_url, history):
        with psycopg.connect(db_url) as db:
            rows = db.execute("SELECT id FROM jobs WHERE done UNION SELECT id FROM archive").fetchall()
        assert {call.id for call in history.ok("submit")} <= {id for [id] in rows}


@pytest.mark.parametrize(("bug", "statement"), [("poll", "SELECT count"), ("timer", "DELETE FROM jobs")])
def test_scenario_fails_the_routine(bug, statement, monkeypatch):
    monkeypatch.setattr(RandomRuns, "propose", lambda self: None)
    result = run(printers(bug), Printing, **SEARCH, runs=30)
    assert result.cause.kinds == ("each_job_is_printed",), result.text
    assert statement in (result.path / "schedule.jsonl").read_text()
