from __future__ import annotations

import sys

import pytest

from benchmarks.whole_process import measure

pytestmark = pytest.mark.real


def test_exit_code_is_reported():
    usage = measure(["sh", "-c", "exit 3"], 60)
    assert (usage.exit_code, usage.exceeded) == (3, "")
    assert usage.memory_mb < 10, "the memory of this process does not count"


@pytest.mark.parametrize(
    ("code", "limits", "exceeded"),
    [
        ("while True: pass", (0.05,), "over 0.05 s"),
        ("x = b'x' * 60_000_000\nwhile x: pass", (60, 50), "over 50 MB"),
    ],
)
def test_limit_stops_program(code, limits, exceeded):
    assert measure([sys.executable, "-c", code], *limits).exceeded == exceeded
