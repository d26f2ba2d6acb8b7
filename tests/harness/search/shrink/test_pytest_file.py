"""The test that comes with a shrunk run only passes if its checker has judged a run."""

import runpy
from types import SimpleNamespace
from unittest import mock

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.shrink.pytest_file import pytest_file


def play(folder, *statuses):
    parts = [SimpleNamespace(checker="set", status=status, summary="no read") for status in statuses]
    results = iter(SimpleNamespace(failures=(), verdict=SimpleNamespace(parts=[part])) for part in parts)
    written = folder / "written.py"
    written.write_text(pytest_file(Plan(), "", "set", "a write is lost", len(statuses)))
    with mock.patch("stormcellar.run", side_effect=results):
        runpy.run_path(str(written))["test_set"](folder)


def test_runs_without_verdict_do_not_pass(tmp_path):
    with pytest.raises(pytest.skip.Exception, match="no read"):
        play(tmp_path, Status.UNKNOWN, Status.UNKNOWN)


@pytest.mark.parametrize("last", [Status.VALID, Status.UNKNOWN])
def test_one_valid_run_passes(tmp_path, last):
    try:
        play(tmp_path, Status.VALID, last)
    except pytest.skip.Exception:
        pytest.fail("a run was judged")


def test_one_invalid_run_fails(tmp_path):
    with pytest.raises(AssertionError):
        play(tmp_path, Status.UNKNOWN, Status.INVALID, Status.VALID)
