"""A result as a line of the journal."""

import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.findings.stored_result import StoredResult, restored, stored
from stormcellar.harness.servers.model.purpose import (
    Deletion,
    NewCase,
    Proof,
    Recheck,
    Repeat,
    Retry,
    Sorting,
)
from stormcellar.harness.servers.model.result import result_of

OLD_RELEASES = Path(__file__).parents[3] / "old_releases"
RESULT = result_of(Plan(set=("password=secret",)), Trial(1, "valid", "", "", 0, "", ""))


def test_old_lines_lose_nothing():
    lines = [line for path in OLD_RELEASES.rglob("journal.jsonl") for line in path.read_text().splitlines()]
    results = [
        msgspec.json.decode(line, type=StoredResult) for line in lines if json.loads(line)["type"] == "run"
    ]
    assert any(result.script for result in results)
    assert any(result.strikes for result in results)
    for result in results:
        assert replace(stored(restored(result)), severity=result.severity) == result


@pytest.mark.parametrize(
    "purpose",
    [
        NewCase("sweep"),
        Proof(),
        Recheck("runs/1"),
        Repeat("a", True),
        Deletion("a", "kill"),
        Retry("a"),
        Sorting(),
    ],
    ids=str,
)
def test_purpose_is_restored(purpose):
    line = msgspec.json.encode(stored(replace(RESULT, purpose=purpose)))
    assert restored(msgspec.json.decode(line, type=StoredResult)).purpose == purpose
    assert b"secret" not in line


def test_flat_fields_stay_readable():
    result = replace(RESULT, purpose=Deletion("lost", "kill")).with_evidence(folder="runs/1")
    assert (result.purpose, result.of_cause, result.deleted) == ("deletion", "lost", "kill")
    assert (result.folder, result.copies, result.plan) == ("runs/1", (0, 0), RESULT.outline.plan)
