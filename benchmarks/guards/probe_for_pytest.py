"""The plugin of pytest that tells `guard_probe` where each test begins and ends."""

from __future__ import annotations

import os
from collections.abc import Generator

import guard_probe
import pytest

_failed: set[str] = set()


def pytest_sessionstart() -> None:
    guard_probe.watch_statements()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if not report.passed:
        _failed.add(report.nodeid)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    guard_probe.restart_count()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    guard_probe.begin_test()
    result = yield
    _, separator, names = item.nodeid.partition("::")
    test = os.path.relpath(item.path, guard_probe.ROOT) + separator + names
    guard_probe.end_test(test, has_passed=item.nodeid not in _failed)
    return result
