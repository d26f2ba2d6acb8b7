"""The steps say what real drivers sent to real databases, and what they received."""

import re
from pathlib import Path

import pytest

from stormcellar import Postgres, Redis, Service, run
from stormcellar.harness.statements.recording import read_recording
from tests.support.programs import talkers

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
LITERALS = [
    "-7",
    "1.5",
    "true",
    "10.50",
    "-0.00012",
    "'it''s $1 -- a  b'",
    "'2024-01-01'",
    "'10:20:30'",
    "'1999-01-02 03:04:05'",
    "'2024-01-02 03:04:05+00'",
    ("'2 days 00:00:30'", "'2 days 30 seconds'"),
    "'00000000-0000-0000-0000-00000000004d'",
    r"'\x00ff'",
    "'{{1,2},{3,NULL}}'",
    r"""'{"a b","c\"",""}'""",
]
"""For each of `talkers.VALUES`. The server's own text results must match them, too."""


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def first_operation(scenario, **servers):
    """The steps of one operation, on a network in which all of them have the same time."""
    options = {
        "seed": 1,
        "concurrency": 1,
        "rate": 1,
        "time_limit": 1.5,
        "world": {"latency": 0, "jitter": 0},
    }
    result = run(Service({"app": scenario, **servers}), cluster="sim", faults=[], **options)
    assert result.valid, result.text
    steps = read_recording(result.path / "steps.jsonl").steps
    return [step for step in steps if step.operation == 0]


def test_values_survive_every_driver():
    steps = [step for step in first_operation(talkers.Echoes, db=Postgres()) if not step.is_chatter]
    echoes, count = [step for step in steps if "echo" in step.text], len(LITERALS)
    psycopg, psycopg2, asyncpg = echoes[: 2 * count], echoes[2 * count : 3 * count], echoes[3 * count :]
    for own in (psycopg[::2], psycopg[1::2], psycopg2, asyncpg):
        for step, literal, (kind, _) in zip(own, LITERALS, talkers.VALUES, strict=True):
            forms = literal if isinstance(literal, tuple) else (literal,)
            assert step.result.removesuffix(", 0)")[1:] in forms
            assert step.text.endswith(f"::{kind} AS echo, 0")
            if own is asyncpg:  # which sends all of them in binary
                assert re.fullmatch(r"SELECT \(?(.*?)\)?::\S+ AS echo, 0", step.text)[1] in forms
    assert {step.shape for step in psycopg + asyncpg} == {"SELECT ? AS echo, ?"}
    sources = Path(talkers.__file__).read_text().splitlines()
    assert all("AS echo" in sources[step.origin.line - 1] for step in echoes)


def test_responses_meet_their_requests():
    steps = first_operation(talkers.Pipelines, db=Postgres(), cache=Redis())
    listed = [
        f"{step.text} => {step.result}" for step in steps if not step.is_chatter or step.error == "42P01"
    ]
    assert listed[2:15] == [
        "SELECT 0 + 100 => (100)",
        "SELECT 1 + 100 => (101)",
        "SELECT 2 + 100 => (102)",
        "SELECT 1 / length(pg_sleep(0.01)::text) => ERROR: division by zero",
        "SELECT 'skipped' => not executed, because an earlier statement failed",
        "COPY t (n) FROM STDIN => 1 row",
        "INSERT INTO t (n, password) VALUES (1, '***') => 1 row; "
        'ERROR: duplicate key value violates unique constraint "t_n_key"',
        "UPDATE t SET password = '***' RETURNING n, password => (1, '***')",
        "SELECT 5; SELECT 6 => (5); (6)",
        'PREPARE AS SELECT * FROM missing => ERROR: relation "missing" does not exist',
        "SELECT 0::int + 200 => (200)",
        "SELECT 1::int + 200 => (201)",
        "SUBSCRIBE a b => [subscribe, a, 1]; [subscribe, b, 2]",
    ]
    for expected in (
        "PUBLISH a news => 1",
        "SET state QUEUED => OK",
        "INCRBY state 1 => ERR value is not an integer or out of range",
        "GET nothing => nil",
    ):
        assert listed.count(expected) == 2, listed
    assert listed.count("GET state => QUEUED") == 4
    assert all(step.result.count("unsubscribe") == 2 for step in steps if step.text == "UNSUBSCRIBE")
    assert "hunter2" not in "".join(listed)
