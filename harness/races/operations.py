"""Notes the requests of the tests while they run as usual. It only watches, so it cannot change a result."""

from __future__ import annotations

import re
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final, NamedTuple

from msgspec import Struct, field

from stormcellar.checkers.serial.excuses import SESSIONS
from stormcellar.checkers.serial.facts import READS
from stormcellar.harness.races.code import digest_of, is_own_file, unit_of
from stormcellar.harness.races.replay import clients, hook, views
from stormcellar.harness.races.replay.calls import Call
from stormcellar.harness.races.replay.worker import application_frames
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

_TABLE: Final = r'\s+(?:ONLY\s+)?(?:["`]?\w+["`]?\.)?["`]?(\w+)'
_INSERTS: Final = re.compile(rf"\b(?:INSERT|REPLACE|IGNORE)\s+INTO{_TABLE}", re.IGNORECASE)
_CHANGES: Final = re.compile(rf"(?:^|[();])\s*(?:UPDATE|DELETE\s+FROM|MERGE\s+INTO){_TABLE}", re.IGNORECASE)
_READS: Final = re.compile(rf"\b(?:FROM|JOIN){_TABLE}", re.IGNORECASE)
_MAKES_TABLES: Final = re.compile(r"CREATE TABLE|create table|alembic_version")


class RequestId(NamedTuple):
    """Finds a request again in another run. `number` counts those with this method in this phase of the
    test."""

    test: str
    phase: str
    method: str
    number: int


class Operation(Struct, frozen=True):
    """Requests with the same `signature` have taken the same path through the same view, as far as their
    writes show. The sets have the tables that it reads, inserts into, and updates or deletes from."""

    id: RequestId
    route: str
    status: int
    signature: str
    reads: frozenset[str] = frozenset()
    inserts: frozenset[str] = frozenset()
    changes: frozenset[str] = frozenset()

    @property
    def writes(self) -> frozenset[str]:
        return self.inserts | self.changes


class Suite(Struct):
    """What the tests have shown. `operations` leaves out the GETs that only read."""

    tests: dict[str, str] = {}
    """The file of each test, in the order of the suite."""
    operations: list[Operation] = []
    has_run: bool = False
    """Whether any test was carried out, and not just collected or skipped by a mark."""
    seconds: float = 0.0
    requests: int = 0
    concurrent: int = 0
    """The requests that began during another one, whose statements cannot be told apart."""
    vendors: set[str] = field(default_factory=set)
    is_async: bool = False
    """Whether it uses an asynchronous engine of SQLAlchemy."""
    makes_tables: bool = False
    writing_views: set[str] = field(default_factory=set)
    files: set[str] = field(default_factory=set)
    """The project's modules that were loaded."""
    functions: set[str] = field(default_factory=set)
    """The functions that have sent statements for requests."""

    def add(self, other: Suite) -> None:
        """Takes the part that another process has run."""
        self.tests |= other.tests
        self.operations += other.operations
        self.has_run |= other.has_run
        self.seconds += other.seconds
        self.requests += other.requests
        self.concurrent += other.concurrent
        self.vendors |= other.vendors
        self.is_async |= other.is_async
        self.makes_tables |= other.makes_tables
        self.writing_views |= other.writing_views
        self.files |= other.files
        self.functions |= other.functions


class Numbering(clients.Watcher):
    """Gives each request its id. The test runner calls `begin`."""

    def __init__(self) -> None:
        self.test = self._phase = ""
        self.is_in_request = False
        self._counts = Counter[str]()

    def begin(self, test: str, phase: str) -> None:
        self.test, self._phase = test, phase
        self._counts.clear()

    def next_id(self, call: Call) -> RequestId:
        return RequestId(self.test, self._phase, call.request.method, self._counts[call.request.method])

    @contextmanager
    def numbered(self, call: Call) -> Iterator[RequestId]:
        id = self.next_id(call)
        self._counts[id.method] += 1
        self.is_in_request = True
        try:
            yield id
        finally:
            self.is_in_request = False


class Observer(Numbering):
    """Watches this process from its creation until `finish`."""

    def __init__(self) -> None:
        super().__init__()
        self.suite = Suite()
        self._began_s = time.monotonic()
        self._statements: dict[str, hook.Statement] = {}
        self._functions: set[tuple[str, str]] = set()
        clients.watch(self)
        hook.listen(self._note)

    def begin(self, test: str, phase: str) -> None:
        super().begin(test, phase)
        self.suite.has_run |= phase == "call"

    def finish(self) -> Suite:
        clients.watch(clients.Watcher())
        files = [
            vars(module).get("__file__") for module in list(sys.modules.values()) if type(module) is type(sys)
        ]
        self.suite.seconds += time.monotonic() - self._began_s
        self.suite.files.update(file for file in files if file and is_own_file(file))
        self.suite.functions.update(unit_of(*function) for function in self._functions)
        self.suite.writing_views |= views.writing_views()
        return self.suite

    @contextmanager
    def during(self, call: Call) -> Iterator[None]:
        self.suite.requests += 1
        if self.is_in_request:
            self.suite.concurrent += 1
            yield
            return
        with self.numbered(call) as id:
            try:
                yield
            finally:
                statements, self._statements = list(self._statements.values()), {}
                operation = operation_of(id, call.route, call.status, statements)
                if self.test and (operation.writes or id.method not in READS):
                    self.suite.operations.append(operation)

    def _note(self, statement: hook.Statement) -> AbstractContextManager[None]:
        if not self.suite.makes_tables:
            self.suite.makes_tables = bool(_MAKES_TABLES.search(statement.sql))
        if self.is_in_request:
            self.suite.vendors.add(statement.vendor)
            self.suite.is_async |= hasattr(statement.connection, "run_async")
            self._statements[statement.sql] = statement
            self._functions.update((file, function) for file, _, function in application_frames())
        return nullcontext()


def operation_of(id: RequestId, route: str, status: int, statements: list[hook.Statement]) -> Operation:
    """Patterns are enough to choose pairs, and cost the tests much less than a parser."""

    def tables(pattern: re.Pattern[str], sql: str) -> frozenset[str]:
        return frozenset(pattern.findall(sql)) - {SESSIONS}

    shapes = {each.shape for each in statements if tables(_INSERTS, each.sql) or tables(_CHANGES, each.sql)}
    text = "; ".join(statement.sql for statement in statements)
    signature = digest_of(route, status, sorted(shapes))
    return Operation(
        id, route, status, signature, tables(_READS, text), tables(_INSERTS, text), tables(_CHANGES, text)
    )
