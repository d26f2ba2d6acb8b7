"""Starts the process of a batch in its sandbox, and talks to it."""

from __future__ import annotations

import errno
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache
from multiprocessing.connection import wait
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.errors import Failed
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.records.janitor import Janitor
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.races.model.lending import own_python
from stormcellar.harness.races.model.options import RaceOptions
from stormcellar.harness.races.model.results import CONTINUE, Message, Order, Probes, Running
from stormcellar.harness.races.sandbox import namespaces, tracing
from stormcellar.harness.races.sandbox.reachable import Gateway

BATCH: Final = "stormcellar.harness.races.batch.process"
TICK_S: Final = 1.0
EXIT_S: Final = 10.0
_CREATE: Final = "import sys; open(sys.argv[1], 'w').close(); open(sys.argv[1]).close()"
_OF_OVERLAYS: Final = (errno.EOVERFLOW, errno.EROFS)
"""A user's overlay cannot copy what belongs to another user or group, and files beside a mount are
read-only."""

_traced: set[Path] = set()
"""The projects that have run into these errors."""


class NoAnswer(Exception):
    """The error for a batch that is still working at the end of its time, and can only be closed."""


class BatchProcess:
    """The process of a batch. It only works between `ask` and its answer, and so it stops whenever the loop
    does."""

    def __init__(self, assignment: Order, options: RaceOptions) -> None:
        self.assign(assignment)
        self._is_working = self._is_closed = False
        with ExitStack() as stack:
            folder = stack.enter_context(_scratch())
            self._errors = stack.enter_context(tempfile.TemporaryFile())
            around = _sandbox(folder, options.root) if assignment.has_sandbox else []
            inherited = []
            if options.reachable:
                inherited.append(stack.enter_context(closing(Gateway(options.reachable))).inner.fileno())
            arguments = map(str, [folder, *(inherited or [-1]), *options.reachable])
            self._process = subprocess.Popen(
                [*around, *own_python(os.environ), "-m", BATCH, *arguments],
                pass_fds=inherited,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                cwd=options.command.cwd,
                env=options.environment,
                start_new_session=True,
            )
            stack.enter_context(self._process)
            self._open = stack.pop_all()

    def assign(self, assignment: Order) -> None:
        """A process that has answered a `Watch` takes its assignment next."""
        self._assignment = msgspec.json.encode(assignment) + b"\n"

    def ask(self, word: bytes, timeout_s: float = math.inf) -> Message:
        """Sends a word, and waits for the batch's next message. The assignment takes the place of the first
        word. Raises `Failed`, `NoAnswer` and KeyboardInterrupt."""
        end_s = time.monotonic() + timeout_s
        while isinstance(message := self._exchange(word, end_s), Running | Probes):
            if isinstance(message, Probes):
                _check_probes(message)
            else:
                of_total = f" of {message.total:,}" if message.total else ""
                progress.detail(
                    f"running test {message.number:,}{of_total} on the private database: {message.test}"
                )
            word = CONTINUE
        return message

    def _exchange(self, word: bytes, end_s: float) -> Message | Running:
        words, answers = self._process.stdin, self._process.stdout
        assert words is not None
        assert answers is not None
        self._is_working = True
        with abandonment:
            with suppress(BrokenPipeError):
                words.write(self._assignment or word)
                words.flush()
            while not wait([answers.fileno()], TICK_S):
                if time.monotonic() >= end_s:
                    raise NoAnswer
                progress.tick()
            line = answers.readline()
        if not line.endswith(b"\n"):
            self._errors.seek(0)
            raise Failed(self._errors.read().decode(errors="replace").strip() or "its process was killed")
        self._assignment, self._is_working = b"", False
        message: Message | Running = msgspec.json.decode(line, type=Message | Running)
        return message

    def close(self) -> None:
        """Ends the batch and its sandbox. A second call does nothing, because the process's id may belong to
        another one by then."""
        if self._is_closed:
            return
        self._is_closed = True
        if not self._is_working:
            with suppress(subprocess.TimeoutExpired):
                self._process.communicate(timeout=EXIT_S)
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)
        with suppress(BrokenPipeError):
            self._open.close()


def _check_probes(probes: Probes) -> None:
    """Raises `Failed` before the batch changes any file, if its sandbox has a leak."""
    if leaked := [Path(file) for file in probes.files if Path(file).exists()]:
        for probe in leaked:
            probe.unlink()
        raise Failed(
            f"the sandbox does not protect {leaked[0].parent}; move the checkout to an ordinary folder"
        )


def why_no_sandbox(root: Path) -> str:
    """The reason why this machine cannot make a sandbox, or nothing if it can."""
    if sys.platform != "linux":
        return "it needs Linux"
    if (namespaces := _why_not(_with_namespaces, root)) and (tracer := _why_not(_with_tracer, root)):
        return f"{namespaces}; {tracer}"
    return ""


def switch_to_tracer(root: Path, errors: Iterable[str]) -> bool:
    """Decides from the errors of tests whether to change the sandbox. Returns True if the namespaces may be
    to blame, and later batches get the tracer instead, which can change any file that the user can."""
    if root in _traced or not any(os.strerror(code) in error for error in errors for code in _OF_OVERLAYS):
        return False
    if sys.platform != "linux" or _why_not(_with_namespaces, root) or _why_not(_with_tracer, root):
        return False
    _traced.add(root)
    progress.conclude(
        "The sandbox of namespaces cannot write one of your folders, so the tests run again under the tracer."
    )
    return True


def _sandbox(folder: Path, root: Path) -> list[str]:
    """The words before a command. Namespaces come first, because they slow nothing down."""
    kind = _with_tracer if root in _traced or _why_not(_with_namespaces, root) else _with_namespaces
    return kind(folder, root)


def _with_namespaces(folder: Path, root: Path) -> list[str]:
    return [sys.executable, "-I", "-S", namespaces.__file__, str(folder), str(root.resolve())]


def _with_tracer(folder: Path, root: Path) -> list[str]:
    return [*own_python(os.environ), "-m", tracing.__name__, str(folder)]


@cache
def _why_not(kind: Callable[[Path, Path], list[str]], root: Path) -> str:
    """Tries one kind of sandbox with a program that creates a file."""
    with _scratch() as folder, tempfile.TemporaryDirectory(dir=folder.parent) as outside:
        file = Path(outside, "file")
        words = [*kind(folder, root), sys.executable, "-I", "-S", "-c", _CREATE, str(file)]
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        if done.returncode:
            return done.stderr.strip().rpartition("\n")[2] or f"status {done.returncode}"
        return "it let a change through" if file.exists() else ""


@contextmanager
def _scratch() -> Iterator[Path]:
    """A temporary folder. Its path must be short, because it has Unix sockets."""
    is_short = len(tempfile.gettempdir()) < 60
    folder = Path(tempfile.mkdtemp(prefix="races-", dir=None if is_short else "/tmp")).resolve()
    janitor = Janitor(folder / "data", folder)
    try:
        yield folder
    finally:
        janitor.clean_up()
