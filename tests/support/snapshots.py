"""Snapshots of the whole output of `pytest --races`, so that a worse message shows in a diff.

They are golden files (`golden.py`), from which the manual also takes the outputs that it shows.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from tests.support.golden import assert_golden

FOLDER: Final = Path(__file__).resolve().parents[1] / "harness/races/golden"
MASKS: Final = {
    r"^stormcellar: \d+ s, .*\n": "",  # the progress, which is printed by the clock
    r"^(platform|django|rootdir|plugins):? .*": r"\1 ...",
    r"^=+ (.*) =+$": r"=== \1 ===",
    r" +\[100%\]": " [100%]",
    r" in \d+\.\d+s( \([\d:]+\))?": " in TIME",
    r"\b(PostgreSQL|SQLite) \d+(\.\d+)+": r"\1 VERSION",
    r"collation .*?\)\.": "collation NAME).",
    r"made [\d,]+ tr(y|ies) and [\d,]+ replays": "made N tries and N replays",
}
"""What depends on the time or on the machine."""


def masked(output: str) -> str:
    for pattern, mask in MASKS.items():
        output = re.sub(pattern, mask, output, flags=re.MULTILINE)
    return output


def assert_snapshot(name: str, output: str) -> None:
    assert_golden(FOLDER / f"{name}.txt", masked(output))
