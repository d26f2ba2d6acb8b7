"""Has the tests of a batch run again, until each of its requests has a copy or a reason for having none."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final

from stormcellar.harness.races.batch.likeness import Likeness
from stormcellar.harness.races.batch.runs_of_tests import (
    journal_entries,
    last_error,
    run_tests,
    showing_progress,
)
from stormcellar.harness.races.model.messages import Capture
from stormcellar.harness.races.model.operations import Operation, RequestId
from stormcellar.harness.races.model.originals import Address, SchemaReport
from stormcellar.harness.races.model.pairs import requests_with_earlier
from stormcellar.harness.races.model.reruns import BEGUN, SCHEMA, Rerun
from stormcellar.harness.races.model.results import Assignment, Order, OwnDatabases, Running, Watch
from stormcellar.harness.races.model.statement import KEYS
from stormcellar.harness.races.servers.relay import HOSTS
from stormcellar.harness.races.servers.site import Site

_OF_CONNECTING: Final = re.compile(
    r"connect|unreachable|name resolution|name or service|CalledProcessError", re.IGNORECASE
)
"""The errors of a test whose own driver or program may not have found the database."""
_REACH_IT: Final = " (to let the tests reach a server, name it with --races-reach HOST:PORT)"


class Captures:
    """The copies of a batch's requests. `missing` says for each other request of the batch why it has no
    capture. `show` gets the progress of the tests."""

    def __init__(
        self, assignment: Assignment, site: Site, show: Callable[[Running], object] = lambda running: None
    ) -> None:
        self._show = show
        self.found: dict[RequestId, Capture] = {}
        self.missing: dict[RequestId, str] = {}
        self.tests: set[str] = set()
        """Those that have run again."""
        self.likeness = Likeness(assignment, site.database)
        self.site, self._assignment = site, assignment
        self._operations = requests_with_earlier(assignment.pairs)
        self._reruns = 0
        self._unguarded: set[RequestId] = set()
        self._bypassing: set[RequestId] = set()
        """The requests that no further run can help, because they reach the database without the ORM."""

    def collect(self, kept: Mapping[RequestId, Capture] = {}, of_kept: SchemaReport | None = None) -> None:
        """Captures the requests of the batch. Only the tests with wanted requests run, unless an earlier run
        has `kept` their copies. If that is not enough, a test may need the earlier ones of its file, or a
        schema that is made in the second way."""
        if of_kept:
            self.likeness.add(of_kept)
            for id in kept.keys() & self._operations.keys():
                self._take(id, kept[id], error="", report=of_kept)
        if not (wanted := self._operations.keys() - kept.keys()):
            return
        if of_kept:
            self.site.database.clear()
        report = self._rerun(wanted, {id.test for id in wanted})
        for takes_second_way in (False, True):
            missing = (wanted & self.missing.keys()) - self._bypassing
            tests = self._with_earlier({id.test for id in missing})
            if missing and (self._has_second_way(report) if takes_second_way else not tests <= self.tests):
                self.site.database.clear()
                self._rerun(missing, tests, takes_second_way)

    @property
    def obstacle(self) -> str:
        """Why this kind of database does not suit the tests, if it lacks one of their guards, or if they
        cannot send half of their requests there."""
        unguarded = [self.missing[id] for id in sorted(self._unguarded & self.missing.keys())]
        if unguarded or len(self.missing) >= len(self.found):
            return next(iter([*unguarded, *self.missing.values()]), "")
        return ""

    def _has_second_way(self, report: SchemaReport) -> bool:
        """Whether a run that makes its schema in the second way of `Schemas` might succeed."""
        return report.has_second_way or bool(self._assignment.own.originals and self.site.relay_log.traffic())

    def _with_earlier(self, tests: set[str]) -> set[str]:
        files, found = set(), set()
        for test, file in reversed(self._assignment.tests.items()):
            if test in tests or file in files:
                files.add(file)
                found.add(test)
        return found

    def _rerun(self, wanted: set[RequestId], tests: set[str], takes_second_way: bool = False) -> SchemaReport:
        assignment, site = self._assignment, self.site
        self._reruns += 1
        self.tests |= tests
        site.redis.clear()
        journal, log = site.folder / f"run{self._reruns}", site.folder / "tests.log"
        files = {test: file for test, file in assignment.tests.items() if test in tests}
        for_schemas = assignment.own.originals, assignment.own.makes_tables, takes_second_way
        flushing = frozenset(id for id in wanted if self._operations[id].flushes_earlier_changes)
        rerun = Rerun(assignment.command, site, files, wanted, journal, *for_schemas, flushing)
        with showing_progress(journal, len(files), self._show):
            has_ended = run_tests(rerun, log, assignment.rerun_s)
        written = list(journal_entries(journal))
        last_test = dict(written).get(BEGUN, "")
        report: SchemaReport = dict(written).get(SCHEMA, SchemaReport())
        entries = {key: value for key, value in reversed(written) if key not in (BEGUN, SCHEMA)}
        for id in sorted(wanted):
            error = entries.get(id.test) or entries.get("") or ("" if entries else last_error(log))
            if not has_ended and id not in entries and id.test not in entries:
                self.missing.setdefault(id, self._why_stopped(last_test))
            else:
                self._take(id, entries.get(id), error, report)
        if self._reruns == 1 or wanted & self.found.keys():
            self.likeness.add(report)
        return report

    def _take(self, id: RequestId, capture: Capture | None, error: str, report: SchemaReport) -> None:
        if reason := self._flaw(id, capture, error):
            self.missing.setdefault(id, reason)
        elif reason := self.likeness.lost_guard(self._operations[id], report):
            self.missing[id] = reason
            self._unguarded.add(id)
        elif capture is not None and capture.bypasses_orm:
            self.missing[id] = (
                "a driver or a program reached PostgreSQL without the ORM while it ran, and only a journey "
                "can hold those statements"
            )
            self._bypassing.add(id)
        elif capture is not None:
            self.found[id] = _as_its_caller_would(capture, self._operations[id])
            self.missing.pop(id, None)

    def _why_stopped(self, test: str) -> str:
        reason = (
            f"the tests were stopped after {self._assignment.rerun_s:,.0f} s on the private "
            f"{self.site.database.title}, without a network"
        )
        if test:
            reason += f"; {test} was still running, so leave it out if it waits for a server"
        return reason

    def _flaw(self, id: RequestId, capture: Capture | None, error: str) -> str:
        operation = self._operations[id]
        if reason := self._flaw_of_redis(operation, capture):
            return reason
        if capture is not None and capture.hook_fault:
            return capture.hook_fault
        is_alike = capture is not None and (id.is_call or capture.status == operation.status)
        if capture is not None and is_alike and capture.route == operation.route:
            uses_data = capture.rows or capture.bypasses_orm or (capture.keys and capture.keys.are_used)
            return "" if uses_data else "it used no database when its test ran again"
        if error:
            if _OF_CONNECTING.search(error):
                limit = self._limit_of_relay()
                error += (
                    f" (only the ORM is led to the private server, because {limit})" if limit else _REACH_IT
                )
            return f"{id.test} fails on the private {self.site.database.title}, without a network: {error}"
        if id.is_call:
            return f"{id.test} did not make that call again on the private {self.site.database.title}"
        return f"{id.test} did not send it with the same result on the private {self.site.database.title}"

    def _limit_of_relay(self) -> str:
        """Why the private server does not answer at the address of the tests' own, if so."""
        name = self.site.database.name
        if name == "sqlite" or name not in self._assignment.own.vendors:
            return ""
        if name == "mysql":
            return "the search only leads other drivers and programs to PostgreSQL"
        if not self.site.has_sandbox:
            return "without a sandbox, the tests' address belongs to your own server"
        if others := sorted({address.host for address in own_addresses(self._assignment)} - set(HOSTS)):
            return f"the tests' server is at {' and '.join(others)}, and not at localhost"
        return ""

    def _flaw_of_redis(self, operation: Operation, capture: Capture | None) -> str:
        """Why the private Redis cannot serve this request, if so. Without a private Redis, a request only
        works if it has rows, and if its keys are in fakeredis or in a cache that could move into memory."""
        keys, lack = capture and capture.keys, self.site.redis.lack
        if keys and keys.are_used and keys.are_shared:
            return lack or keys.flaw
        has_rows = capture is not None and capture.rows
        return lack if KEYS in operation.reads | operation.writes and not has_rows else ""


def _as_its_caller_would(capture: Capture, operation: Operation) -> Capture:
    """A function that fails halfway is correct if its caller's transaction then rolls back."""
    if capture.facts is None or not operation.has_atomic_caller:
        return capture
    return capture._replace(facts=capture.facts._replace(atomic=capture.facts.atomic or ("default",)))


def own_addresses(order: Order) -> set[Address]:
    """The addresses of the tests' own PostgreSQL. Without an ordinary run, we only know the default."""
    originals = databases_of(order).originals
    return originals.addresses if originals else {Address.of({})}


def databases_of(order: Order) -> OwnDatabases:
    return OwnDatabases() if isinstance(order, Watch) or order.own is None else order.own
