"""Searches one batch of pairs. This is the process in the sandbox.

    python -m stormcellar.harness.races.batch FOLDER

It reads an `Assignment`, and prints each `Message`, as lines of JSON. A `Watch` may come before the
assignment.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.errors import Failed
from stormcellar.harness.races.operations import RequestId, Suite
from stormcellar.harness.races.pairs import COPIES_MAX, requests_of
from stormcellar.harness.races.replay import pickles
from stormcellar.harness.races.replay.databases.choice import KINDS
from stormcellar.harness.races.replay.messages import Capture, Site
from stormcellar.harness.races.rerun import BEGUN, WATCHED, Command, Rerun, WatchedRun
from stormcellar.harness.races.results import CONTINUE, PROVE, Assignment, Captured, Message, Watch, Watched
from stormcellar.harness.races.setups import Setups
from stormcellar.harness.races.tries import BatchSearch

RERUN: Final = "from stormcellar.harness.races.rerun import main; main()"
LOG_LINES: Final = 8


class Captures:
    """The copies of a batch's requests. `missing` says for each other request of the batch why it has no
    capture."""

    def __init__(self, assignment: Assignment, site: Site) -> None:
        self.found: dict[RequestId, Capture] = {}
        self.missing: dict[RequestId, str] = {}
        self.tests: set[str] = set()
        """Those that have run again."""
        self._assignment, self._site = assignment, site
        self._operations = requests_of(assignment.pairs)
        self._reruns = 0

    def collect(self, kept: Mapping[RequestId, Capture] = {}) -> None:
        """Only the tests with wanted requests run, unless an earlier run has `kept` their copies. If that is
        not enough, a test may need the earlier ones of its file. If nothing works at all, Django's migrations
        may only be fit for another database."""
        for id in kept.keys() & self._operations.keys():
            self._take(id, kept[id], error="")
        if not (wanted := self._operations.keys() - kept.keys()):
            return
        if kept:
            self._site.database.clear()
        self._rerun(wanted, {id.test for id in wanted}, migrates=True)
        migrates = bool(self.found)
        if missing := wanted & self.missing.keys():
            tests = self._with_earlier({id.test for id in missing})
            if not migrates or not tests <= self.tests:
                self._site.database.clear()
                self._rerun(missing, tests, migrates)

    def _with_earlier(self, tests: set[str]) -> set[str]:
        files, found = set(), set()
        for test, file in reversed(self._assignment.tests.items()):
            if test in tests or file in files:
                files.add(file)
                found.add(test)
        return found

    def _rerun(self, wanted: set[RequestId], tests: set[str], migrates: bool) -> None:
        assignment, site = self._assignment, self._site
        self._reruns += 1
        self.tests |= tests
        journal, log = site.folder / f"run{self._reruns}", site.folder / "tests.log"
        files = {test: file for test, file in assignment.tests.items() if test in tests}
        rerun = Rerun(assignment.command, site, files, wanted, journal, not assignment.makes_tables, migrates)
        has_ended = _run_tests(rerun, log, assignment.rerun_s)
        written = list(_entries(journal))
        last_test = dict(written).get(BEGUN, "")
        entries = {key: value for key, value in reversed(written) if key is not BEGUN}
        last_words = log.read_text(errors="replace").strip().rpartition("\n")[2]
        for id in wanted:
            error = entries.get(id.test) or entries.get("") or ("" if entries else last_words)
            if not has_ended and id not in entries and id.test not in entries:
                self.missing.setdefault(id, self._why_stopped(last_test))
            else:
                self._take(id, entries.get(id), error)

    def _take(self, id: RequestId, capture: Capture | None, error: str) -> None:
        if reason := self._flaw(id, capture, error):
            self.missing.setdefault(id, reason)
        elif capture is not None:
            self.found[id] = capture
            self.missing.pop(id, None)

    def _why_stopped(self, test: str) -> str:
        reason = (
            f"the tests were stopped after {self._assignment.rerun_s:,.0f} s on the private "
            f"{self._site.database.title}, without a network"
        )
        if test:
            reason += f"; {test} was still running, so leave it out if it waits for a server"
        return reason

    def _flaw(self, id: RequestId, capture: Capture | None, error: str) -> str:
        operation = self._operations[id]
        if capture is not None and (capture.route, capture.status) == (operation.route, operation.status):
            return "" if len(capture.rows) == 1 else f"it uses {len(capture.rows)} databases instead of one"
        if error:
            return f"{id.test} fails on the private {self._site.database.title}, without a network: {error}"
        return f"{id.test} did not send it with the same result on the private {self._site.database.title}"


def _watch(command: Command, site: Site) -> tuple[Suite, dict[RequestId, Capture]]:
    """Runs all tests, for as long as they take. Raises `Failed`."""
    journal, log = site.folder / "run0", site.folder / "tests.log"
    _run_tests(WatchedRun(command, site, journal, COPIES_MAX), log, None)
    entries = dict(_entries(journal))
    if WATCHED not in entries:
        last_lines = "\n".join(log.read_text(errors="replace").strip().splitlines()[-LOG_LINES:])
        raise Failed(f"the tests broke off on the private {site.database.title}:\n{last_lines}")
    return entries[WATCHED], {id: capture for id, capture in entries.items() if isinstance(id, RequestId)}


def _run_tests(rerun: Rerun | WatchedRun, log: Path, timeout_s: float | None) -> bool:
    """Returns whether they have ended in time."""
    with log.open("w") as output:
        try:
            subprocess.run(
                [rerun.command.python, "-P", "-c", RERUN],
                input=pickles.dumps(rerun),
                stdout=output,
                stderr=output,
                pass_fds=[rerun.site.lifeline],
                timeout=timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return False
    return True


def _entries(journal: Path) -> Iterator[tuple[Any, Any]]:
    with suppress(FileNotFoundError, EOFError, pickle.UnpicklingError), journal.open("rb") as file:
        while True:
            yield pickle.load(file)


def search(order: Watch | Assignment, folder: Path) -> None:
    """Starts the database, captures the requests, and makes the tries. Raises `Failed`."""
    lifeline, _ = os.pipe()
    database = KINDS[order.database](folder)
    with database.running():
        site = Site(folder, database, lifeline, order.has_sandbox)
        site.migrated.write_bytes(order.migrated)
        kept: dict[RequestId, Capture] = {}
        if isinstance(order, Watch):
            suite, kept = _watch(order.command, site)
            if not (line := _answer_to(Watched(suite, set(kept), site.migrated.read_bytes()))):
                return
            assignment = msgspec.json.decode(line, type=Assignment)
        else:
            assignment = order
        captures = Captures(assignment, site)
        captures.collect(kept)
        _tell(Captured(captures.tests, site.migrated.read_bytes()))
        databases = [name for capture in captures.found.values() for name in capture.rows]
        database.clear(source=databases[-1] if databases else "")
        with closing(Setups(site, captures.found, captures.missing)) as setups:
            for report in BatchSearch(setups, assignment, _tell).steps():
                _tell(report)


def _tell(message: Message) -> bool:
    """Returns whether the loop asks for a proof. Exits if the loop has ended."""
    if (word := _answer_to(message)) not in (CONTINUE, PROVE):
        sys.exit()
    return word == PROVE


def _answer_to(message: Message) -> bytes:
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.flush()
    return sys.stdin.buffer.readline()


def main() -> None:
    order: Watch | Assignment = msgspec.json.decode(sys.stdin.buffer.readline(), type=Watch | Assignment)
    try:
        search(order, Path(sys.argv[1]))
    except Failed as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
