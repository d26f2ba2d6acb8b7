"""The project's own test runner of Django, which also tells `guard_probe` where each test begins and ends."""

from __future__ import annotations

import sys
import unittest
from argparse import ArgumentParser
from typing import Any

import guard_probe
from django.conf import settings
from django.test.utils import get_runner


def _own_runner() -> Any:
    """The last `--testrunner` is ours, and the project's command may have another before it."""
    parser = ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--testrunner", action="append")
    *others, _ours = parser.parse_known_args(sys.argv[2:])[0].testrunner
    return get_runner(settings, others[-1] if others else None)


class Runner(_own_runner()):
    def run_suite(self, *arguments: Any, **keywords: Any) -> Any:
        guard_probe.watch_statements()
        run = unittest.TestCase.run

        def noting(test: unittest.TestCase, result: Any) -> Any:
            before = _not_passed(result)
            guard_probe.begin_test()
            returned = run(test, result)
            guard_probe.end_test(test.id(), has_passed=_not_passed(result) == before)
            return returned

        unittest.TestCase.run = noting
        return super().run_suite(*arguments, **keywords)


def _not_passed(result: unittest.TestResult) -> int:
    lists = (
        result.failures,
        result.errors,
        result.skipped,
        result.expectedFailures,
        result.unexpectedSuccesses,
    )
    return sum(map(len, lists))
