"""No verdict depends on what a project calls its columns, routes, functions and mocks, or on the case of its
SQL."""

import re
from types import SimpleNamespace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import json

from stormcellar.checkers.serial.facts import Facts, Outcome, Reply, Span
from stormcellar.checkers.serial.findings import SerialAnomaly, Surplus
from stormcellar.checkers.serial.judge import judge
from stormcellar.harness.races.diagnosis.doubts import Suspicion, doubts_about
from stormcellar.harness.races.model.messages import Effect
from tests.harness.races.planning.test_callers import described
from tests.support.model_service import ModelService
from tests.support.seeds import examples

WORDS = [
    *("is_locked", "lock", "mutex", "release_funds", "job_id", "paid_deliveries", "attempts", "revoke"),
    *("delete_it", "remove", "logger", "metrics", "get_rate", "send_it", "charge", "fence", "owner", "setup"),
    *("lifespan", "cache_it", "validate", "pre_check", "zebra"),
]
"""Words that have once decided a verdict."""
renamings = st.permutations(WORDS)
cheaply = settings(max_examples=examples(15), suppress_health_check=[HealthCheck.function_scoped_fixture])


def renamed(text, old, new):
    names = dict(zip(old, new, strict=False))
    return re.sub(r"\w+", lambda word: names.get(word[0], word[0]), text)


CALLERS = {
    "def grind():\n    if silo.flag: return\n    silo.take()": False,
    "def prepare(): ...\ndef grind():\n    prepare()\n    silo.take()": False,
    "def prepare(inner): return inner\n@prepare\ndef grind():\n    silo.take()": False,
    "def prepare():\n    run('SELECT 1 FOR UPDATE')\ndef grind():\n    prepare()\n    silo.take()": True,
    "flag = FileLock(path)\ndef grind():\n    with flag:\n        silo.take()": True,
}
"""Each caller of `take`, and whether it takes a lock."""


@cheaply
@given(renamings, st.sampled_from([str.lower, str.upper, str.title]))
def test_callers_under_other_names(tmp_path_factory, words, case):
    for source, takes_lock in CALLERS.items():
        source = renamed(
            re.sub("'.*'", lambda sql: case(sql[0]), source), ["grind", "flag", "prepare"], words
        )
        assert described(tmp_path_factory.mktemp("mill"), source).is_helper == takes_lock


MOCKS = [
    (["bank.act(row.cents, key=row.pk)"], False, None),
    (["bank.act(row.cents)"], True, None),
    (["row.cents = bank.act(row.pk)"], False, "may only read"),
    (["bank.act('paid')"], False, "metric"),
    (["bank.act('conflict', key=row.pk)"], True, "metric"),
    (["bank.act(row.cents)", "bank.undo(row.pk)"], True, "may undo it"),
]
"""The calls of a second request, whether it is refused, and the doubt about a surplus of the first call."""


@cheaply
@given(renamings)
def test_mocks_under_other_names(tmp_path_factory, words):
    for lines, is_refused, expected in MOCKS:
        lines = [renamed(line, ["bank", "act", "undo", "key", "cents"], words) for line in lines]
        (file := tmp_path_factory.mktemp("shop") / "views.py").write_text("\n".join(lines))
        effects = [Effect("mock", (str(file), number, len(line))) for number, line in enumerate(lines, 1)]
        surpluses = [Surplus(f"{words[0]}.{words[1]}", 2, 1), Surplus(f"{words[0]}.{words[2]}", 1, 0)]
        anomaly = SerialAnomaly("data", "", "", errors=[(surpluses[0].error,) * 2])
        doubts = doubts_about(Suspicion(anomaly, try_with(effects, is_refused), surpluses=surpluses))
        assert [expected in doubt.reason for doubt in doubts] == ([True] if expected else [])


def try_with(effects, is_refused):
    """The first request only makes the first of these calls, and the second one makes them all."""
    operation = SimpleNamespace(is_helper=False, new_tables=frozenset(), staged_writes=())
    replies = Reply(200), Reply(409 if is_refused else 200)
    ends = [SimpleNamespace(effects=own, test_file="") for own in (effects[:1], effects)]
    return SimpleNamespace(
        facts=Facts((), 0, (Span(0, 0, 3), Span(0, 1, 2)), Outcome(replies, (), 0, 1)),
        requests=[SimpleNamespace(operation=operation, may_be_dry_run=False)] * 2,
        executions=[SimpleNamespace(ended=ended, steps=[]) for ended in ends],
    )


def delete(db, user):
    found = db.rows("desks")
    yield
    db.delete("desks", 1)
    return (204 if found else 404), ""


def draw_number(db, user):
    yield db.increment("desks")
    return 200, f'{{"number": {db.rows("desks")[0][2]}}}'


def count_up(db, user):
    yield db.increment("desks")
    return 202, ""


@pytest.fixture(scope="module")
def recorded():
    """The facts of some tries as JSON, each with whether it fails."""

    def service(handler):
        return ModelService(handler, old_rows={"desks": [("front", "0")]}, routes=["POST /act"] * 2)

    repeated_job = service(count_up).crash(9, lambda db: db.increment("desks"))
    tries = [(service(delete).race(1), False), (service(draw_number).race(1), True), (repeated_job, True)]
    return [(json.encode(facts).decode(), fails) for facts, fails in tries]


@pytest.mark.slow
@cheaply
@given(renamings)
def test_facts_under_other_names(recorded, words):
    for text, fails in recorded:
        text = renamed(text.replace('"value":', '"amount":'), ["desks", "amount", "act", "number"], words)
        findings = judge(json.decode(text, type=Facts)).findings
        assert [finding.kind != "other" for finding in findings] == [fails]
