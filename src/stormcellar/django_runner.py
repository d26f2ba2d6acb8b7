"""The search for races under Django's own test command. See docs/how-to/existing-tests.md.

python manage.py test --testrunner stormcellar.django_runner.Races
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import traceback
import unittest
from argparse import ArgumentParser
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from django.core.management import CommandError
from django.test.runner import DiscoverRunner

from stormcellar.errors import InvalidInput
from stormcellar.harness.core.interfaces.progress import Progress, showing
from stormcellar.harness.pytest_plugin import add_races_flags
from stormcellar.harness.races import rerun
from stormcellar.harness.races.operations import Observer
from stormcellar.harness.races.options import options_of
from stormcellar.harness.races.output import Output
from stormcellar.harness.races.search import search_once, search_suite


class Races(DiscoverRunner):  # type: ignore[misc]
    """Runs the tests as usual, and then lets their requests overlap. If you have a runner of your own, derive
    a class from both."""

    def __init__(self, **flags: Any) -> None:
        super().__init__(**flags)
        if self.parallel > 1:
            raise CommandError(
                "the search for races cannot watch tests in other processes; leave out --parallel"
            )
        self._flags = flags
        self._watcher = rerun.capturer or Observer()
        if rerun.capturer:
            self.interactive = self.failfast = self.pdb = self.keepdb = False

    @classmethod
    def add_arguments(cls, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        add_races_flags(parser.add_argument)

    def build_suite(self, *arguments: Any, **keywords: Any) -> Any:
        suite = super().build_suite(*arguments, **keywords)
        tests = {test.id(): test for test in _test_cases(suite)}
        watcher = (
            self._watcher.observer if isinstance(self._watcher, rerun.WatchingCapturer) else self._watcher
        )
        if isinstance(watcher, rerun.Capturer):
            return self.test_suite([tests[name] for name in watcher.rerun.tests if name in tests])
        watcher.suite.tests = {
            name: str(sys.modules[test.__module__].__file__) for name, test in tests.items()
        }
        return suite

    def get_resultclass(self) -> type:
        usual: Any = super().get_resultclass() or unittest.TextTestResult
        watcher = self._watcher

        def note_failure(error: Any) -> None:
            if rerun.capturer and error:
                line = traceback.format_exception_only(error[1])[0].partition("\n")[0]
                rerun.capturer.note_failure(watcher.test, line)

        class Result(usual):  # type: ignore[misc]
            def startTest(self, test: Any) -> None:
                watcher.begin(test.id(), "call")
                super().startTest(test)

            def stopTest(self, test: Any) -> None:
                super().stopTest(test)
                watcher.begin("", "")

            def addError(self, test: Any, error: Any) -> None:
                note_failure(error)
                super().addError(test, error)

            def addFailure(self, test: Any, error: Any) -> None:
                note_failure(error)
                super().addFailure(test, error)

            def addSubTest(self, test: Any, subtest: Any, error: Any) -> None:
                note_failure(error)
                super().addSubTest(test, subtest, error)

        return Result

    def run_tests(self, *arguments: Any, **keywords: Any) -> int:
        """Returns the number of failed tests, and one more unless the search has passed."""
        if isinstance(self._watcher, rerun.Capturer):
            failures = int(super().run_tests(*arguments, **keywords))
            if isinstance(self._watcher, rerun.WatchingCapturer):
                self._watcher.finish()
            return failures
        command = rerun.Command(sys.argv[1:], os.getcwd(), list(sys.path), sys.argv[0])
        try:
            options = options_of(self._flags, Path.cwd(), command)
        except InvalidInput as error:
            raise CommandError(str(error)) from None
        failures = 0 if options.runs_once else int(super().run_tests(*arguments, **keywords))
        if failures and self.failfast:
            return failures
        write = partial(print, end="", flush=True)
        with showing(Progress(write, sys.stdout.isatty(), shutil.get_terminal_size().columns)):
            result = (
                search_once(options) if options.runs_once else search_suite(self._watcher.finish(), options)
            )
        words = ["python", sys.argv[0], "test"]
        words += [
            f"--{name}={self._flags[name]}" for name in ("testrunner", "settings") if self._flags.get(name)
        ]
        print(*Output(result, shlex.join(words)).lines(), sep="\n")
        if result.was_interrupted:
            raise KeyboardInterrupt
        return failures + 1 if result.exit_code else failures


def _test_cases(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Django only has a function for this since version 4.0."""
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from _test_cases(test)
        else:
            yield test
