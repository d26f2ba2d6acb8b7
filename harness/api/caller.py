"""The test or program that calls `run`."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from stormcellar.harness.core.interfaces.progress import Progress
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, create_run_dir, point_latest
from stormcellar.harness.one_run.assembly.definition import as_name


@dataclass
class Caller:
    """`test` is pytest's id of the test, or empty outside pytest. Runs are kept below `root`. `command`
    repeats the test if `--chaos-seed` is added; it is empty unless the test uses the fixtures. `width` is
    that of the terminal. `calls` counts the calls of `run`, and `directories` lists the runs that they have
    recorded."""

    test: str = ""
    root: Path = ROOT
    command: tuple[str, ...] = ()
    width: int = field(default_factory=lambda: shutil.get_terminal_size((110, 0)).columns)
    calls: int = 0
    directories: list[Path] = field(default_factory=list)
    write: Callable[[str], object] | None = None
    """Writes to the user's terminal or log, even if a test runner captures the output."""
    is_terminal: bool = False
    identity: str = ""
    """Tells the searches of a command apart, as `test` does for those of pytest."""
    replay_with: Callable[[str], tuple[str, ...]] | None = None
    """Returns the command that repeats the run in a directory, if that is not `harness replay`."""

    def progress(self) -> Progress:
        """Outside of pytest, it uses stderr."""
        if self.write is not None:
            return Progress(self.write, self.is_terminal, self.width)
        return Progress(_to_stderr, sys.stderr.isatty(), self.width)

    def name_for(self, plan: Plan) -> str:
        """The name of the test, or else of the workload, for a directory."""
        name, bracket, parameters = (self.test or plan.workload).partition("[")
        return as_name(name.rpartition(":")[2] + bracket + parameters)

    def new_directory(self, plan: Plan) -> RunDir:
        """Raises `ArtifactsError`."""
        run = create_run_dir(
            self.root / "pytest" if self.test else self.root, self.name_for(plan), datetime.now(UTC)
        )
        if not self.command:  # the fixtures do it only for the runs that they keep
            point_latest(self.root, run)
        run.replay_with = self.replay_with
        self.directories.append(run.path)
        return run


def _to_stderr(text: str) -> None:
    print(text, end="", file=sys.stderr, flush=True)


_of_fixture: ContextVar[Caller | None] = ContextVar("caller", default=None)
_last = Caller()


@contextmanager
def calling(caller: Caller) -> Iterator[None]:
    token = _of_fixture.set(caller)
    try:
        yield
    finally:
        _of_fixture.reset(token)


def current_caller() -> Caller:
    """Also recognizes a test that calls `run` without the fixtures."""
    global _last
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" (")[0]
    if not test or test != _last.test:
        _last = Caller(test)
    return _of_fixture.get() or _last
