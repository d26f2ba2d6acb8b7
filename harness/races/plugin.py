"""The hooks of `pytest --races`: for the user's command, and for the process that runs some tests again."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
from _pytest.junitxml import xml_key

from stormcellar.errors import InvalidInput
from stormcellar.harness.core.interfaces.progress import Progress, showing
from stormcellar.harness.races import rerun
from stormcellar.harness.races.operations import Numbering, Observer, Suite
from stormcellar.harness.races.options import options_of

ALONE: Final = {
    **dict.fromkeys(("lf", "failedfirst", "stepwise", "usepdb", "trace", "reuse_db", "distload"), False),
    **dict.fromkeys(("xmlpath", "htmlpath", "basetemp", "splits", "group"), None),
    "numprocesses": 0,
    "dist": "no",
    "maxfail": 0,
    "tbstyle": "line",
    "continue_on_collection_errors": True,
}
"""The options of the second run, which takes place in one process, and writes no reports."""


def plugin_for(config: pytest.Config) -> object:
    """Must be called before any `conftest.py` is loaded, because that may already create an engine."""
    return Rerunning(config, rerun.capturer) if rerun.capturer else Watching(config)


class _Phases:
    def __init__(self, numbering: Numbering) -> None:
        self._numbering = numbering

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self._numbering.begin(item.nodeid, "setup")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        self._numbering.begin(item.nodeid, "call")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        self._numbering.begin(item.nodeid, "teardown")


class Watching(_Phases):
    """With xdist, each worker hands its operations to the main process, so pairs across workers are
    searched."""

    def __init__(self, config: pytest.Config) -> None:
        given = config.invocation_params
        command = rerun.Command(list(map(str, given.args)), str(given.dir), list(sys.path))
        try:
            self._options = options_of(vars(config.known_args_namespace), config.rootpath, command)
        except InvalidInput as error:
            raise pytest.UsageError(str(error)) from None
        self._config, self._observer = config, Observer()
        self._lines: list[str] = []
        self._exit_code = 0
        super().__init__(self._observer)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._observer.suite.tests = {item.nodeid: str(item.path) for item in session.items}

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        if part := getattr(node, "workeroutput", {}).get("races"):
            self._observer.suite.add(msgspec.json.decode(part, type=Suite))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        """If the tests are stopped early, as by `-x`, there is no search."""
        done = yield
        suite = self._observer.finish()
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput["races"] = msgspec.json.encode(suite)
        elif not self._config.option.collectonly:
            self._search(suite)
        return done

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode(self._exit_code)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(
        self, terminalreporter: pytest.TerminalReporter
    ) -> Generator[None, None, None]:
        yield
        if self._lines:
            terminalreporter.section("races", red=bool(self._exit_code))
        for line in self._lines:
            terminalreporter.line(line)

    def _search(self, suite: Suite) -> None:
        from stormcellar.harness.races.output import Output
        from stormcellar.harness.races.search import search_suite

        terminal: Any = self._config.pluginmanager.get_plugin("terminalreporter")

        def write(text: str) -> None:
            if terminal:
                terminal.write(text, flush=True)

        with showing(Progress(write, sys.stdout.isatty(), shutil.get_terminal_size().columns)):
            result = search_suite(suite, self._options)
        output = Output(result, self._program(), self._argument_for)
        self._lines, self._exit_code = output.lines(), result.exit_code
        reports = [_report(alike[0].title, output.block(alike)) for alike in output.causes]
        if terminal and reports:  # so that the last line does not only say "passed"
            terminal._add_stats("race" if len(reports) == 1 else "races", reports)
        coverage = output.coverage()
        whole = _report("search", coverage if result.error or result.is_vacuous else [])
        for words, count in output.shortfalls().items():
            if terminal:
                terminal._add_stats(words, [whole] * count)
            if whole.passed:
                whole.outcome, whole.longrepr = "skipped", ("races", 0, "\n".join(coverage))
        if junit := self._config.stash.get(xml_key, None):
            for report in (*reports, whole):
                junit.pytest_runtest_logreport(report)
                junit.finalize(report)
        if result.was_interrupted:
            raise KeyboardInterrupt

    def _argument_for(self, test: str) -> str:
        """An id is relative to pytest's root folder, whereas an argument is relative to the user's."""
        path = os.path.relpath(self._observer.suite.tests[test], self._config.invocation_params.dir)
        _, separator, names = test.partition("::")
        return path + separator + names

    def _program(self) -> str:
        """The user's command with the options that choose the settings, but without its tests."""
        is_module = os.path.basename(sys.argv[0]) == "__main__.py"
        words = ["python", "-m", "pytest"] if is_module else ["pytest"]
        for flag, name in {"-c": "inifilename", "--ds": "ds", "--dc": "dc"}.items():
            if value := self._config.getoption(name, None):
                words += [flag, value]
        return shlex.join(words)


def _report(name: str, failure: list[str]) -> pytest.TestReport:
    location, text = ("races", None, name), "\n".join(failure)
    return pytest.TestReport(
        f"races::{name}", location, {}, "failed" if text else "passed", text or None, "call"
    )


class Rerunning(_Phases):
    def __init__(self, config: pytest.Config, capturer: rerun.Capturer) -> None:
        super().__init__(capturer)
        self._capturer = capturer
        self._places = {test: place for place, test in enumerate(capturer.rerun.tests)}
        self._files = set(capturer.rerun.tests.values())
        config.known_args_namespace.cov_source = []

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Generator[None, object, object]:
        vars(config.option).update(ALONE)
        return (yield)

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        is_other = collection_path.suffix == ".py" and str(collection_path) not in self._files
        return True if is_other and collection_path.name != "__init__.py" else None

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        wanted = [item for item in items if item.nodeid in self._places]
        items[:] = sorted(wanted, key=lambda item: self._places[item.nodeid])

    def pytest_exception_interact(self, node: Any, call: pytest.CallInfo[Any]) -> None:
        if call.excinfo is not None:
            lines = call.excinfo.exconly().strip().splitlines()
            if isinstance(node, pytest.Item):
                self._capturer.note_failure(node.nodeid, lines[0])
            else:
                self._capturer.note_failure("", lines[-1])
