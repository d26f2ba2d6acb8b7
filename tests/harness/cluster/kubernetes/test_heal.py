"""`test_undoing.py` has the command on a real cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.command import call_harness


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ("--context lab", "--namespace is missing"),
        ("--namespace shop", "--context is missing"),
        ("--context lab --namespace a/b", "--namespace"),
        ("--context lab --namespace shop --set-aside", "--set-aside"),
        ("--context lab --namespace shop --lab other", "not allowed with"),
    ],
)
def test_unclear_place_is_refused(words: str, problem: str, tmp_path: Path) -> None:
    done = call_harness(tmp_path, "heal", *words.split())
    assert done.returncode == 254
    assert problem in done.stderr
