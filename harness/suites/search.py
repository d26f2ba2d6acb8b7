"""Has the pairs of a suite searched, each batch in a sandbox of its own, and decides the verdict."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.duration import positive_seconds
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.api.memory import append_lines
from stormcellar.harness.cluster.in_process import sandbox
from stormcellar.harness.journey.accepted import accepted_names
from stormcellar.harness.records.janitor import Janitor
from stormcellar.harness.service.servers import Postgres
from stormcellar.harness.suites.code import digest_of, surroundings
from stormcellar.harness.suites.memory import Memory
from stormcellar.harness.suites.pairs import Pair, Pairs, batches, pairs_of, requests_of
from stormcellar.harness.suites.rerun import Command
from stormcellar.harness.suites.results import Assignment, Found, Searched
from stormcellar.harness.suites.sightings import Suite

ACCEPTED: Final = "races-accepted.txt"
FOLDER: Final = "runs/races"
TIME_LIMIT: Final = "10m"
PROGRESS_S: Final = 120.0
VENDORS: Final = {"sqlite": "SQLite", "mysql": "MySQL", "mariadb": "MariaDB"}


@dataclass(frozen=True)
class Options:
    """`root` is the project's folder, and `environment` is the one with which the `command` was started."""

    root: Path
    command: Command
    environment: Mapping[str, str]
    seconds: float
    ignored: tuple[str, ...] = ()
    accepts: bool = False
    is_strict: bool = False
    searches_again: bool = False


def options_of(flags: Mapping[str, Any], root: Path, command: Command) -> Options:
    """Takes the parsed command line. It raises `InvalidInput` for what is missing, before any test runs."""
    seconds = positive_seconds("--races-time", flags["races_time"] or TIME_LIMIT, InvalidInput)
    try:
        Postgres()
    except ValueError:
        raise InvalidInput(
            "the search for races starts a private PostgreSQL, but its programs initdb and postgres were not "
            "found. Install them with `apt install postgresql`, `brew install postgresql` or "
            "`conda install -c conda-forge postgresql`, or add their folder to PATH"
        ) from None
    if not find_spec("psycopg"):
        raise InvalidInput(
            "the search for races needs a driver for PostgreSQL: pip install 'psycopg[binary]'"
        )
    ignored = tuple(name.strip() for given in flags["races_ignore"] or () for name in given.split(","))
    switches = flags["races_accept"], flags["races_strict"], flags["races_again"]
    return Options(root, command, dict(os.environ), seconds, ignored, *switches)


@dataclass
class SuiteResult:
    """`results` has those of the pairs that were reached, of which `remembered` are from earlier commands.
    `error` says why the search broke off."""

    options: Options
    suite: Suite
    pairs: Pairs
    results: dict[str, Searched] = field(default_factory=dict)
    remembered: int = 0
    accepted: set[str] = field(default_factory=set)
    newly_accepted: int = 0
    error: str = ""

    @property
    def found(self) -> list[Found]:
        """One for each name, the worst first."""
        everything = [found for result in self.results.values() for found in result.found]
        worst: dict[str, Found] = {}
        for found in sorted(everything, key=lambda found: (found.harm, found.name)):
            worst.setdefault(found.name, found)
        return list(worst.values())

    @property
    def failing(self) -> list[Found]:
        new = [found for found in self.found if found.name not in self.accepted]
        return [found for found in new if found.kind == "race" or self.options.is_strict]

    @property
    def tries(self) -> int:
        return sum(result.tries for result in self.results.values())

    @property
    def exit_code(self) -> int:
        """As pytest's: 1 for a failure, 3 for an error of our own, and 5 if nothing was tried."""
        if self.failing:
            return 1
        if self.error:
            return 3
        return 0 if self.tries else 5


def search_suite(suite: Suite, options: Options, say: Callable[[str], None]) -> SuiteResult:
    """`say` gets the warnings and the progress. After Ctrl-C, the next command continues."""
    result = SuiteResult(options, suite, pairs_of(suite))
    if not (pairs := result.pairs.chosen):
        return result
    around = digest_of(surroundings(options.root, options.environment), options.ignored, options.is_strict)
    memory = Memory(options.root / FOLDER / "searched.json", suite, around)
    if not options.searches_again:
        result.results = memory.results_for(pairs)
        result.remembered = len(result.results)
    try:
        result.accepted = set(accepted_names(options.root / ACCEPTED))
        try:
            if waiting := [pair for pair in pairs if pair.digest not in result.results]:
                _search(waiting, result, say)
        finally:
            if result.tries:
                memory.keep(pairs, result.results)
        if options.accepts and (names := [found.name for found in result.failing]):
            append_lines(options.root / ACCEPTED, sorted(names))
            result.accepted.update(names)
            result.newly_accepted = len(names)
    except (Failed, InvalidInput, OSError) as error:
        result.error = str(error)
    return result


def _search(pairs: Sequence[Pair], result: SuiteResult, say: Callable[[str], None]) -> None:
    suite, options = result.suite, result.options
    end_s = time.monotonic() + options.seconds
    others = " and ".join(VENDORS.get(name, name) for name in sorted(suite.vendors - {"postgresql"}))
    instead = f" instead of {others}, so the findings are those of PostgreSQL" if others else ""
    say(f"Searching {counted(len(pairs), 'pair')} of requests on a private PostgreSQL{instead}.")
    if lack := why_no_sandbox(options.root):
        say(
            f"There is no sandbox here ({lack}). Some tests run a second time, as they are. A replay "
            "cannot write files, start programs or use the network through Python, but NOTHING PROTECTS your "
            "files and servers from libraries in C, such as a database driver that is used without the ORM."
        )
    said_s = time.monotonic()
    for batch in batches(pairs, suite):
        files = {suite.tests.get(id.test) for id in requests_of(batch)}
        assignment = Assignment(
            options.command,
            batch,
            tests={test: file for test, file in suite.tests.items() if file in files},
            makes_tables=suite.makes_tables,
            has_sandbox=not lack,
            ignored=options.ignored,
            is_strict=options.is_strict,
            seconds=end_s - time.monotonic(),
            earlier=[searched for searched in result.results.values() if searched.found],
        )
        with closing(_carry_out(assignment, options)) as results:
            for searched in results:
                result.results[searched.digest] = searched
                if time.monotonic() > said_s + PROGRESS_S:
                    said_s, done = time.monotonic(), len(result.results) - result.remembered
                    say(f"Searched {done:,} of {counted(len(pairs), 'pair')}.")
        if time.monotonic() > end_s:
            return


def why_no_sandbox(root: Path) -> str:
    """Is empty if this machine can make one."""
    if sys.platform != "linux":
        return "it needs Linux"
    with _scratch() as folder:
        words = [*_sandbox(folder, root), sys.executable, "-I", "-S", "-c", ""]
        done = subprocess.run(words, capture_output=True, text=True, check=False)
    return (done.stderr.strip() or f"status {done.returncode}") if done.returncode else ""


def _sandbox(folder: Path, root: Path) -> list[str]:
    return [sys.executable, "-I", "-S", sandbox.__file__, str(folder), str(root.resolve())]


@contextmanager
def _scratch() -> Iterator[Path]:
    """Its path must be short, because it has Unix sockets."""
    is_short = len(tempfile.gettempdir()) < 60
    folder = Path(tempfile.mkdtemp(prefix="races-", dir=None if is_short else "/tmp")).resolve()
    janitor = Janitor(folder / "data", folder)
    try:
        yield folder
    finally:
        janitor.clean_up()


def _carry_out(assignment: Assignment, options: Options) -> Generator[Searched, None, None]:
    with _scratch() as folder, tempfile.TemporaryFile() as given, tempfile.TemporaryFile() as errors:
        given.write(msgspec.json.encode(assignment))
        given.seek(0)
        around = _sandbox(folder, options.root) if assignment.has_sandbox else []
        with subprocess.Popen(
            [*around, sys.executable, "-P", "-m", "stormcellar.harness.suites.batch", str(folder)],
            stdin=given,
            stdout=subprocess.PIPE,
            stderr=errors,
            cwd=options.command.cwd,
            env=options.environment,
            start_new_session=True,
        ) as process:
            try:
                for line in process.stdout or ():
                    yield msgspec.json.decode(line, type=Searched)
                process.wait()
            finally:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
        if process.returncode:
            errors.seek(0)
            raise Failed(errors.read().decode(errors="replace").strip() or "its process was killed")
