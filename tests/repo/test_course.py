"""The runs of docs/course.md end as the page says. The demos' claims have tests of their own."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.command import call_harness, result_of

COURSE = (Path(__file__).resolve().parents[2] / "docs/course.md").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("--nodes 1 --faults kill --seed 1 --time-limit 20s", "valid"),
        ("--level r=1,w=1 --faults none --seed 1 --time-limit 20s", "invalid"),
        ("--workload bank --faults kill --seed 1 --time-limit 5s", "valid"),
        ("--workload bank --faults kill --seed 1 --time-limit 5s --level quorum", "invalid"),
    ],
)
def test_run_of_course(tmp_path: Path, command: str, status: str) -> None:
    assert f"harness run {command.removesuffix(' --level quorum')}" in re.sub(r"\s+", " ", COURSE)
    result = result_of(call_harness(tmp_path, "run", *command.split(), "--json"))
    assert result["status"] == status
