"""Checks that a landing fits into its time. `make check` runs this."""

from __future__ import annotations

import io
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import redirect_stdout

import pytest

from tests.ci import parts
from tests.ci.settings import Settings, file_of, includes, minutes, read_durations, read_settings


def budget_problems(
    settings: Settings, durations_s: Mapping[str, float], fixed_tests: Collection[str]
) -> Iterator[str]:
    """`fixed_tests` are the slow tests that pytest finds for the list in `.ci/parts.toml`."""
    budgets = settings.budgets
    for entry in settings.fixed:
        if not any(includes(entry, test) for test in fixed_tests):
            yield f".ci/parts.toml lists {entry}, but there is no such slow test. Correct or remove it."
    for file in sorted({file_of(test) for test in fixed_tests if test not in durations_s}):
        yield f"A fixed test has no recorded duration. Run: make durations TESTS={file}"

    fixed_s = sum(durations_s.get(test, 0) for test in fixed_tests)
    if fixed_s > budgets.fixed_s:
        yield (
            f"The fixed tests take {minutes(fixed_s)}, but their budget is {minutes(budgets.fixed_s)}. "
            "Make one cheaper, or remove it from .ci/parts.toml so that it takes turns."
        )
    core_s = parts.group_duration_s("core", settings, durations_s)
    if core_s > budgets.core_s:
        yield (
            f"The cheap tests of the core take {minutes(core_s)}, but their budget is "
            f"{minutes(budgets.core_s)}. Make tests cheaper, or lower cheap_below_s in .ci/parts.toml."
        )
    kubernetes_s = parts.group_duration_s("kubernetes", settings, durations_s)
    if kubernetes_s > budgets.kubernetes_s:
        yield (
            f"The part kubernetes takes {minutes(kubernetes_s)}, but its budget is "
            f"{minutes(budgets.kubernetes_s)}. Make its tests cheaper, or let one take turns."
        )
    slice_s = parts.slice_duration_s(settings, durations_s)
    if slice_s > budgets.slice_s:
        yield (
            f"Each slice of tests takes {minutes(slice_s)}, but its budget is {minutes(budgets.slice_s)}. "
            "Make tests cheaper, or raise test_slices in .ci/parts.toml."
        )
    for jobs_s in settings.job_slices:
        total_s = sum(jobs_s.values())
        if total_s > budgets.slice_s:
            yield (
                f"The slice with {', '.join(jobs_s)} takes {minutes(total_s)}, but its budget is "
                f"{minutes(budgets.slice_s)}. Move a job to another slice in .ci/parts.toml."
            )


class FixedTests:
    """A pytest plugin that notes the selected tests."""

    def __init__(self) -> None:
        self.tests: list[str] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.tests = [item.nodeid for item in session.items]


def main() -> int:
    settings, fixed = read_settings(), FixedTests()
    plugins = ["--disable-plugin-autoload", "-p", "trio", "-p", "timeout", "-p", "chaos"]
    selection = ["--tier", "rest", "-m", "fixed", *dict.fromkeys(map(file_of, settings.fixed))]
    with redirect_stdout(io.StringIO()) as listing:
        exit_code = pytest.main(["--collect-only", "-qq", *plugins, *selection], [fixed])
    if exit_code:
        print(listing.getvalue())
        return exit_code
    problems = list(budget_problems(settings, read_durations(), fixed.tests))
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    raise SystemExit(main())
