"""Follows the tutorial's chapters in order, with the commands and the edits that they print."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
OURS = r"(?:SHOP_BUG=\w+ )?(?:pytest|harness) |mkdir |cp runs/"
FAILURES = "Lost update: |but the result is wrong: missing row in payments|each_order_is_paid_once"
LONG = r"--chaos-time|--chaos-runs"
SEEDED = "--chaos-seed=1 --chaos-runs={} --chaos-jobs=1 -x"
"""Each search of the tutorial has a random seed, and a test must not depend on luck."""


def steps(manual):
    """The commands without those for the set-up and for long searches, and the line that keeps a failure."""
    for page in ("tutorial/first-race.md", "tutorial/crashes-and-rules.md"):
        for line in (manual / "docs" / page).read_text().splitlines():
            if re.match(rf"    (?:{OURS})", line) and not re.search(LONG, line):
                yield line.strip()
            elif line.startswith("chaos_run(") and "plan=" in line:
                yield line


def test_chapters_in_order(manual, tmp_path):
    shop = shutil.copytree(manual / "examples/shop", tmp_path / "shop", ignore=shutil.ignore_patterns("runs"))
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    test, done = shop / "test_shop.py", []

    def call(command):
        is_broken = command.startswith("SHOP_BUG=")
        is_search = "--chaos-sim" in command or "test_journey.py" in command
        seeded = SEEDED.format(30 if is_broken else 2) if is_search else "--chaos-seed=1"
        env = {**os.environ, "PATH": path, "PYTEST_ADDOPTS": seeded}
        ended = subprocess.run(
            ["sh", "-c", command], cwd=shop, env=env, capture_output=True, text=True, check=False
        )
        is_failing = is_broken and "harness shrink" not in command
        assert ended.returncode == (1 if is_failing else 0), f"{command}\n{ended.stdout}"
        assert not is_failing or re.search(FAILURES, ended.stdout)
        done.append(command)

    for step in steps(manual):
        if step.startswith("chaos_run("):
            *before, last = test.read_text().splitlines()
            test.write_text("\n".join([*before, f"    {step}", ""]))
            call("SHOP_BUG=double pytest test_shop.py --chaos")  # the kept failure alone
            test.write_text("\n".join([*before, f"    {step}", last, ""]))
        else:
            call(step)
    assert sum("pytest" in command for command in done) >= 6
    assert done[-1] == "pytest test_shop.py --chaos"
