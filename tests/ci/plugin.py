"""A pytest plugin that marks the tests of every landing, and records how long tests take.

The tests of a part run side by side, so the recorded duration of a test is what it adds to the part. That is
its processor time divided by the cores, or for a test that mostly waits, its elapsed time divided by the
workers. So the result hardly depends on whether the test ran alone. A busy machine makes it too high.
"""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.ci.settings import file_of, read_durations, read_settings, write_durations

CORES = 2
WORKERS = 5
"""As `WAITING_WORKERS` in the Makefile."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--record-durations",
        type=Path,
        metavar="FILE",
        help="update the durations of the passing tests in this file, as `make durations` does",
    )
    parser.addoption("--may-be-empty", action="store_true", help="exit with 0 if no test is selected")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "core: runs in every landing, as a cheap test of the core's folders")
    config.addinivalue_line("markers", "kubernetes: runs in every landing, in the part of that name")
    config.addinivalue_line("markers", "unrecorded: has no duration in .ci/durations.json")
    if file := config.getoption("record_durations"):
        config.pluginmanager.register(Stopwatch())
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(file, config.rootpath))


@pytest.hookimpl(tryfirst=True)  # before pytest selects by markers
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    settings, durations_s = read_settings(), read_durations()
    for item in items:
        if (group := settings.group_of(item.nodeid, durations_s)) != "slices":
            item.add_marker(group)
        if item.nodeid not in durations_s:
            item.add_marker("unrecorded")


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.getoption("may_be_empty"):
        session.exitstatus = pytest.ExitCode.OK


class Stopwatch:
    """Measures each test with its fixtures, in the process that runs it."""

    def pytest_runtest_logstart(self) -> None:
        self._processor_s, self._clock_s = _processor_s(), time.monotonic()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown":
            busy_s, elapsed_s = _processor_s() - self._processor_s, time.monotonic() - self._clock_s
            report.user_properties.append(("adds_s", max(busy_s / CORES, elapsed_s / WORKERS)))
        return report


class Recorder:
    """Collects the measurements of all workers. A test that failed or was skipped keeps its old duration."""

    def __init__(self, file: Path, root: Path) -> None:
        self._file, self._root = file, root
        self._measured_s: dict[str, float] = {}
        self._passed: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" and report.passed:
            self._passed.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._passed:
            self._measured_s[report.nodeid] = round(dict(report.user_properties)["adds_s"], 2)

    def pytest_sessionfinish(self) -> None:
        recorded_s = read_durations(self._file)
        kept_s = {test: duration_s for test, duration_s in recorded_s.items() if self._exists(test)}
        write_durations(kept_s | self._measured_s, self._file)

    def _exists(self, test: str) -> bool:
        file = self._root / file_of(test)
        function = test.partition("[")[0].rpartition("::")[2]
        return file.exists() and f"def {function}(" in file.read_text()


def _processor_s() -> float:
    """The processor time of this process and of its descendants, whether they have exited or not."""
    own = os.times()
    total_s = time.process_time() + own.children_user + own.children_system
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            times = child.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return float(total_s)
