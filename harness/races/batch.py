"""Searches one batch of pairs. This is the process in the sandbox.

    python -m stormcellar.harness.races.batch FOLDER

It reads an `Assignment`, and prints each `Message`, as lines of JSON.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.errors import Failed
from stormcellar.harness.races.operations import RequestId
from stormcellar.harness.races.pairs import requests_of
from stormcellar.harness.races.replay.databases.choice import KINDS
from stormcellar.harness.races.replay.messages import Capture, Site
from stormcellar.harness.races.rerun import BEGUN, Rerun
from stormcellar.harness.races.results import CONTINUE, PROVE, Assignment, Captured, Message
from stormcellar.harness.races.setups import Setups
from stormcellar.harness.races.tries import BatchSearch

RERUN: Final = "from stormcellar.harness.races.rerun import main; main()"


class Captures:
    """`missing` says for each other request of the batch why it has no capture."""

    def __init__(self, assignment: Assignment, site: Site) -> None:
        self.found: dict[RequestId, Capture] = {}
        self.missing: dict[RequestId, str] = {}
        self._assignment, self._site = assignment, site
        self._operations = requests_of(assignment.pairs)
        self._reruns = 0

    def collect(self) -> None:
        """Only the tests with wanted requests run. If that is not enough, a test may need the earlier ones of
        its file. If nothing works at all, Django's migrations may only be fit for another database."""
        self._rerun(set(self._operations), {id.test for id in self._operations}, migrates=True)
        migrates = bool(self.found)
        if self.missing:
            tests = self._with_earlier({id.test for id in self.missing})
            if not migrates or not tests <= {id.test for id in self._operations}:
                self._site.database.clear()
                self._rerun(set(self.missing), tests, migrates)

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
            elif reason := self._flaw(id, entries.get(id), error):
                self.missing.setdefault(id, reason)
            else:
                self.found[id] = entries[id]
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


def _run_tests(rerun: Rerun, log: Path, timeout_s: float) -> bool:
    """Returns whether they have ended in time."""
    with log.open("w") as output:
        try:
            subprocess.run(
                [sys.executable, "-P", "-c", RERUN],
                input=pickle.dumps(rerun),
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


def search(assignment: Assignment, folder: Path) -> None:
    """Raises `Failed`."""
    lifeline, _ = os.pipe()
    database = KINDS[assignment.database](folder)
    with database.running():
        site = Site(folder, database, lifeline, assignment.has_sandbox)
        captures = Captures(assignment, site)
        captures.collect()
        _tell(Captured())
        databases = [name for capture in captures.found.values() for name in capture.rows]
        database.clear(source=databases[-1] if databases else "")
        with closing(Setups(site, captures.found, captures.missing)) as setups:
            for report in BatchSearch(setups, assignment, _tell).steps():
                _tell(report)


def _tell(message: Message) -> bool:
    """Returns whether the loop asks for a proof. Exits if the loop has ended."""
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.flush()
    if (word := sys.stdin.buffer.readline()) not in (CONTINUE, PROVE):
        sys.exit()
    return word == PROVE


def main() -> None:
    assignment = msgspec.json.decode(sys.stdin.buffer.readline(), type=Assignment)
    try:
        search(assignment, Path(sys.argv[1]))
    except Failed as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
