"""Gets the objects of a recorded run from the test that made it.

A test's functions, scenarios and fixtures cannot be stored in a run directory. So `harness replay` and
`harness shrink` start the test again in their own process, and do their work at the moment when the test
calls `run`. Its fixtures are then set up, and its code is the current one, so a replay shows whether a fix
works.
"""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any, Final, TypeVar

from stormcellar.errors import Failed
from stormcellar.harness.core.plan.plan import SERVICE, PlanError, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition

T = TypeVar("T")
LINES_SHOWN: Final = 6
_waiting: dict[int, Callable[[Definition, Mapping[str, Any]], None]] = {}
"""What a command wants to do with a definition and the test's settings, by the number of the test's call of
`run`."""


class _HandedOver(BaseException):
    """Ends the test, which then tears down its fixtures."""


def offer(call: int, definition: Definition, given: Mapping[str, Any] = {}) -> None:
    """Called by `run`. It does not return if a command has been waiting for this call."""
    if (use := _waiting.pop(call, None)) is not None:
        use(definition, given)
        raise _HandedOver


def with_definition(run: RunDir, use: Callable[[Definition], int]) -> int:
    """Calls `use` with the definition of a recorded run, and returns its exit code. Raises its exceptions,
    `PlanError` and `Failed`."""
    plan = run.read_plan()
    if plan.demo or plan.cluster == SERVICE or (plan.objects and not plan.test):
        raise PlanError(f"{run.path} is repeated by: {replay_command(plan)}")
    if not plan.objects:
        return use(NAMES_ONLY)
    file = plan.test.partition("::")[0]
    roots = (*run.path.resolve().parents, Path.cwd(), *Path.cwd().parents)
    root = next((folder for folder in roots if (folder / file).is_file()), None)
    if root is None:
        raise PlanError(f"{run.path} was made by a test in {file}, which is not here: change to its project")
    return within_test(
        root, plan.test, plan.call, plan.cluster == "sim", lambda definition, _: use(definition)
    )


def within_test(
    root: Path, test: str, call: int, is_simulated: bool, use: Callable[[Definition, Mapping[str, Any]], T]
) -> T:
    """Starts the test with this id of pytest's below `root`, and calls `use` in place of its `call`th run,
    with the objects and the settings of that run. Raises the exceptions of `use`, `PlanError` and
    `Failed`."""
    outcomes: list[T | BaseException] = []
    stdout, output = sys.stdout, io.StringIO()

    def take(definition: Definition, given: Mapping[str, Any]) -> None:
        with redirect_stdout(stdout):
            try:
                outcomes.append(use(definition, given))
            except BaseException as error:
                outcomes.append(error)

    _waiting[call] = take
    try:
        with redirect_stdout(output):
            _run_test(root, test, is_simulated)
    finally:
        _waiting.clear()
    if not outcomes:
        last = " / ".join(output.getvalue().strip().splitlines()[-LINES_SHOWN:])
        raise Failed(f"the test {test} did not get as far as its run: {last}")
    if isinstance(outcomes[0], BaseException):
        raise outcomes[0]
    return outcomes[0]


def _run_test(root: Path, test: str, is_simulated: bool) -> None:
    try:
        import pytest
    except ImportError:
        raise PlanError(f"the test {test} needs pytest, which is not installed") from None

    class InThisProcess:
        """Switches off the workers of pytest-xdist, the limit of pytest-timeout, and the debugger."""

        @pytest.hookimpl(tryfirst=True)
        def pytest_cmdline_main(self, config: Any) -> None:
            vars(config.option).update(numprocesses=0, dist="no", tx=[], timeout=0, usepdb=False)

    simulated = ["--chaos-sim"] if is_simulated else []
    sys.path.append(os.getcwd())  # as `python -m pytest` would have it
    pytest.main(["--chaos", *simulated, "-qs", "--tb=line", f"{root}/{test}"], [InThisProcess()])
