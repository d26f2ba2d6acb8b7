"""A failure that needs an earlier round of its cluster, with runs that are only pretended."""

from pathlib import Path

import pytest

from stormcellar.checkers.verdict import Cause, Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.commands import shrink as command
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.server_case import ServerCase, read_rounds, write_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.jobs import shrinking
from stormcellar.harness.servers.model.result import result_of

LOST = Verdict("set", Status.INVALID, "7 is gone", kinds=("lost",))


def pretended(assignment, definition, folder):
    """The loss needs round 2. Without that, round 4 leads to another failure."""
    case, run = assignment.case, RunDir(folder)
    numbers = [plan.round for plan in case.plans]
    cause = LOST.cause if 2 in numbers else Cause("crashes")
    if not {2, 4} & set(numbers):
        return result_of(case.own_plan, Trial(1, "valid", "", "", 1, "", ""))
    folder.mkdir()
    run.write_plan(case.own_plan)
    run.write_results({"verdict": LOST})
    run.history.touch()
    write_rounds(folder, case)
    return result_of(case.own_plan, Trial(1, "invalid", str(cause), "", 1, "", "", reason=cause))


@pytest.fixture
def original(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(shrinking, "play_case", pretended)
    case = ServerCase(tuple([Plan(round=number) for number in range(8)]))
    pretended(Assignment(case), NAMES_ONLY, tmp_path / "run")
    return tmp_path / "run"


def test_search_deletes_needless_rounds(original):
    assert shrinking.shrink_isolated(original, 600, NAMES_ONLY, Path("smallest")) == "2 rounds"
    assert [plan.round for plan in read_rounds(Path("smallest")).plans] == [2, 7]
    assert {path.name for path in Path().iterdir()} == {"run", "smallest"}


def test_command_falls_back_on_rounds(original, monkeypatch):
    monkeypatch.setattr(command, "shrink", lambda *_: None)
    assert cli.main(["shrink", "run"]) == 0
    assert [plan.round for plan in read_rounds(Path("runs/latest")).plans] == [2, 7]
