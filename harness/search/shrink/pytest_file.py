"""A test for pytest that repeats a small run."""

from __future__ import annotations

import re
from string import Template
from typing import Final

from stormcellar.escape import one_line
from stormcellar.harness.core.plan.plan import Plan, changed_settings

TEST: Final = Template('''"""Fails until this is fixed:

$reason
"""

import pytest

from stormcellar import run

OPTIONS = {
$options}
SCHEDULE = r"""
$schedule"""


def test_$name(tmp_path):
    schedule = tmp_path / "schedule.jsonl"
    schedule.write_text(SCHEDULE.lstrip(), encoding="utf-8")
    statuses = set()
    for _ in range($tries):
        result = run(**OPTIONS, schedule=schedule)
        verdict = next(part for part in result.verdict.parts if part.checker == $checker)
        assert not result.failures
        assert verdict.status.value != "invalid", verdict.summary
        statuses.add(verdict.status.value)
    if statuses == {"unknown"}:
        pytest.skip(f"no run could be judged: {verdict.summary}")
''')


def pytest_file(plan: Plan, schedule: str, checker: str, reason: str, tries: int) -> str:
    """`schedule`: the text of a file for `--schedule`. The test fails if the checker finds any of the
    `tries` invalid, and is skipped if it can judge none of them."""
    names = [*(name for name in changed_settings(plan) if name != "schedule"), "seed"]
    return TEST.substitute(
        reason=one_line(reason).replace("\\", "/").replace('"', "'"),
        options="".join(f"    {name!r}: {getattr(plan, name)!r},\n" for name in names),
        schedule=schedule,
        name=re.sub(r"\W", "_", checker, flags=re.ASCII),
        checker=repr(checker),
        tries=tries,
    )
