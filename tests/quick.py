"""Checks a change before a commit: `make quick`, or since another commit than the last one of main

    python -m tests.quick --since HEAD~1

Runs `make check`, and at the same time the tests of the fast tier that import a changed file, the nearest
ones first.
"""

from __future__ import annotations

import argparse
import subprocess
from collections.abc import Sequence

import pytest

from tests.ci.settings import ROOT
from tests.ci.turn import changed_files
from tests.support.imports import nearest_tests

FILES_MAX = 50
"""Loading all test files would take most of the time."""


def run_tests(files: Sequence[str]) -> int:
    code = pytest.main(["-q", "--no-header", "--tier", "fast", *files])
    return 0 if code == pytest.ExitCode.NO_TESTS_COLLECTED else int(code)


def main(since: str) -> int:
    with subprocess.Popen(
        ["make", "--silent", "check"], cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as checks:
        changed = changed_files(since)
        tests = nearest_tests(ROOT, changed)
        nearest = tests[:FILES_MAX]
        print(
            f"{len(changed)} changed files; the nearest {len(nearest)} of {len(tests)} test files", flush=True
        )
        failed = run_tests(nearest) if nearest else 0
        print(checks.communicate()[0], end="")
    return failed or checks.returncode


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--since", default="main", metavar="COMMIT")
    args = parser.parse_args()
    raise SystemExit(main(args.since))
