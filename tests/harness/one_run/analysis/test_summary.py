"""The facts and verdicts that all reports share, and the stable JSON keys of runs and checked files."""

import json

from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.commands import check
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import as_json, describe_plan, judged, reason_for
from tests.support.sample_run import invalid_verdict, summary, valid_verdict


def test_json_keys_of_run():
    run = as_json(summary(valid_verdict()))
    assert list(run) == [
        "status",
        "summary",
        "verdict",
        "duration_s",
        "faults",
        "events",
        "failovers",
        "incidents",
        "drill",
        "rounds",
        "warnings",
        "digest",
        "run_dir",
        "interrupted_s",
        "failures",
        "notes",
        "typed_notes",
        "stalls",
        "stood_still",
        "shortages",
        "was_cut_short",
        "is_replay",
        "stayed_down",
        "plan",
        "replay",
    ]
    assert run["status"] == "valid"
    assert run["replay"] == "harness run --seed 42"
    parts = [part["checker"] for part in run["verdict"]["parts"]]
    assert parts == [
        "linearizable",
        "availability",
        "stats",
        "faults",
    ]
    assert run["faults"][4]["error"] == "n3: no such process"


def test_json_of_failed_run():
    run = as_json(summary(valid_verdict(), failures=["node n1 did not start", "the disk is full"]))
    assert (run["status"], run["summary"]) == ("failed", "node n1 did not start; the disk is full")
    assert run["verdict"]["status"] == "valid"


def test_json_is_deterministic():
    first, second = (json.dumps(as_json(summary(invalid_verdict()))) for _ in range(2))
    assert first == second
    operations = json.loads(first)["verdict"]["parts"][0]["details"]["operations"]
    assert operations[0]["f"] == "write"


def test_json_keys_of_checked_file():
    found = check.as_json("x.edn", invalid_verdict())
    assert list(found) == ["file", "status", "summary", "verdict"]
    assert (found["file"], found["status"]) == ("x.edn", "invalid")
    assert json.loads(json.dumps(found))["verdict"]["checker"] == "run"


def test_levels_among_checkers():
    levels = (
        Verdict("level a", Status.VALID, "linearizable"),
        Verdict("level b", Status.VALID, "sequential"),
    )
    expected = Verdict("linearizable", Status.INVALID, "stale")
    promises = Verdict("promises", Status.VALID, "keeps what x promises", {"expect": ""}, levels)
    demanded = Verdict("promises", Status.INVALID, "stale", {"expect": "linearizable"}, (expected, *levels))
    for part in (promises, demanded):
        run = Verdict("run", part.status, "", {}, (part, Verdict("stats", part.status, "")))
        assert [each.checker for each in judged(run)] == ["promises", "level a", "level b", "stats"]
    assert reason_for(Verdict("run", Status.VALID, "", {}, (promises,))) == promises.summary


def test_lost_data_in_headline():
    other = Verdict("isolation", Status.INVALID, "a cycle")
    lost = Verdict("durability", Status.INVALID, "3 changes are lost", explains_others=True)
    assert reason_for(Verdict("run", Status.INVALID, "", {}, (other, lost))).startswith(
        "durability: 3 changes"
    )
    for allowed in ([], [{"key": "x"}]):
        counted = Verdict("durability", Status.VALID, "1 change is lost, as x may", {"may_be_lost": allowed})
        told = reason_for(
            Verdict("run", Status.VALID, "", {}, (replace(other, status=Status.VALID), counted))
        )
        assert told.endswith("a cycle; 1 change is lost, as x may" if allowed else "a cycle")


def test_system_in_head_of_report():
    plan = Plan(system="redis", set=("min_replicas=1",), cluster="netns")
    assert next(iter(describe_plan(plan).items())) == ("system", "redis, min_replicas=1")
