"""Notes the requests of the tests while they run as usual. It only watches, so it cannot change a result."""

from __future__ import annotations

import os
import re
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Final, NamedTuple

from stormcellar.harness.races.code import digest_of, is_own_file
from stormcellar.harness.races.replay import clients, hook, redis_hook, views
from stormcellar.harness.races.replay.calls import Call
from stormcellar.harness.races.replay.databases.originals import Originals
from stormcellar.harness.races.replay.first_run import Copier
from stormcellar.harness.races.replay.messages import Frame
from stormcellar.harness.races.replay.redis_hook import KEYS, REDIS
from stormcellar.harness.races.replay.worker import application_frames
from stormcellar.harness.races.senders import Sender, present_sender
from stormcellar.harness.statements.accesses import EVERYTHING, Access
from stormcellar.harness.statements.commits import only_appends
from stormcellar.harness.statements.datastores.redis.accesses import accesses as of_command
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

READS: Final = ("GET", "HEAD", "OPTIONS")
SESSIONS: Final = "django_session"
_MAKES_TABLES: Final = re.compile(r"CREATE TABLE|create table|alembic_version")
_EXPIRING: Final = re.compile(r"P?SETEX |SET .* (EX|PX)")
_CALLS: Final = re.compile(r"(CALL|DO|SELECT)\b", re.IGNORECASE)


class RequestId(NamedTuple):
    """Finds a request again in another run. `number` counts those with this method in this phase of the
    test."""

    test: str
    phase: str
    method: str
    number: int


class Sql(NamedTuple):
    """The text of a statement as its driver gets it, without the parameters, or the shape of a command
    of Redis."""

    vendor: str
    text: str


class Sent(NamedTuple):
    """A statement with the application's frames that have sent it, from the inside out."""

    sql: Sql
    frames: tuple[Frame, ...]


class SentWrite(NamedTuple):
    """A statement that changes data, which one `sender` has sent several `times` from one `place`. The sender
    is the route of its `request`, or else the test."""

    place: str
    statement: str
    tables: frozenset[str]
    times: int
    sender: str
    request: RequestId | None = None
    status: int = 0
    is_in_background: bool = False
    is_concurrent: bool = False
    """Whether it may just as well belong to a request that began during its own."""
    is_procedure: bool = False


@dataclass(frozen=True, slots=True)
class Operation:
    """Requests with the same `signature` have taken the same path through the same view, as far as their
    statements show. That only decides which of them is searched first, because their rows may differ. The
    sets have the tables that it reads, inserts into, and changes in other ways.

    A statement that we do not understand counts as all three, for `EVERYTHING`. A `Suite` adds the name of
    each table that it knows to such an operation, so that comparing the sets is enough."""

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


@dataclass
class Suite:
    """What the tests have shown. `operations` leaves out the GETs that only read."""

    tests: dict[str, str] = field(default_factory=dict)
    """The file of each test, in the order of the suite."""
    operations: list[Operation] = field(default_factory=list)
    writes: list[SentWrite] = field(default_factory=list)
    """All writes of the tests outside their own set-up, whether they can be searched or not."""
    revisited: set[str] = field(default_factory=set)
    """The tables that any request reads, or changes in another way than by appending a row."""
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
    originals: Originals = field(default_factory=Originals)
    writing_views: set[str] = field(default_factory=set)
    files: set[str] = field(default_factory=set)
    """The project's modules that were loaded."""
    failures: dict[str, str] = field(default_factory=dict)
    """The error of each test that has failed on the private database, if it has only run there."""

    def add(self, other: Suite) -> None:
        """Takes the part that another process has run."""
        self.tests |= other.tests
        self.operations += other.operations
        self.writes += other.writes
        self.revisited |= other.revisited
        self.has_run |= other.has_run
        self.seconds += other.seconds
        self.requests += other.requests
        self.concurrent += other.concurrent
        self.vendors |= other.vendors
        self.is_async |= other.is_async
        self.makes_tables |= other.makes_tables
        self.originals.add(other.originals)
        self.writing_views |= other.writing_views
        self.files |= other.files
        self.name_everything()

    @property
    def logs(self) -> tuple[str, ...]:
        """The tables to which requests only append."""
        appended = frozenset[str]().union(*(operation.inserts for operation in self.operations))
        return tuple(sorted(appended - self.revisited))

    def name_everything(self) -> None:
        """Gives each operation that may use any table the names of those that the others use."""
        tables = frozenset[str]().union(*(each.reads | each.writes for each in self.operations))
        self.operations = [
            replace(each, reads=tables, inserts=tables, changes=tables)
            if EVERYTHING in each.changes
            else each
            for each in self.operations
        ]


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
    """Watches this process from its creation until `finish`. The statements are only parsed then, so that the
    parser cannot disturb a test."""

    def __init__(self, copies_databases: bool = True) -> None:
        super().__init__()
        self.suite = Suite()
        self._copier = Copier(self.suite.originals) if copies_databases else None
        self._began_s = time.monotonic()
        self._requests: dict[RequestId, tuple[str, int, Counter[Sent]]] = {}
        """The route, the status and the statements of each."""
        self._of_request: Counter[Sent] | None = None
        """Those of the test's present request, or of its last one, which may have left work for later."""
        self._concurrent: set[RequestId] = set()
        """The requests during which another one began."""
        self._of_tests = defaultdict[tuple[str, Sender], Counter[Sent]](Counter)
        clients.watch(self)
        hook.listen(self.note)
        redis_hook.listen(lambda connection, shape: self.note_command(shape))

    def begin(self, test: str, phase: str) -> None:
        if test != self.test:
            self._of_request = None
        super().begin(test, phase)
        self.suite.has_run |= phase == "call"
        if self._copier:
            self._copier.has_begun = True

    def finish(self) -> Suite:
        clients.watch(clients.Watcher())
        files = [
            vars(module).get("__file__") for module in list(sys.modules.values()) if type(module) is type(sys)
        ]
        self.suite.seconds += time.monotonic() - self._began_s
        self.suite.files.update(file for file in files if file and is_own_file(file))
        self.suite.writing_views |= views.writing_views()
        self.suite.operations += filter(None, map(self.operation, self._requests))
        self.suite.writes += self._writes()
        self.suite.revisited.update(self._revisited())
        self.suite.name_everything()
        return self.suite

    def _revisited(self) -> Iterator[str]:
        for sql in {sql for _, _, sent in self._requests.values() for sql, _ in sent}:
            shape, accesses = _read(sql)
            yield from (access.name for access in accesses if not only_appends(shape, access))

    def _writes(self) -> Iterator[SentWrite]:
        for id, (route, status, sent) in self._requests.items():
            for write in _writes_among(_beyond_caching(sent, id, status), route):
                yield write._replace(request=id, status=status, is_concurrent=id in self._concurrent)
        for (test, sender), sent in self._of_tests.items():
            for write in _writes_among(sent, test):
                yield write._replace(is_in_background=sender == "background")

    def operation(self, id: RequestId) -> Operation | None:
        """Is None for a GET that has only read, and for a request outside of the tests."""
        if id not in self._requests:
            return None
        route, status, sent = self._requests[id]
        statements = [
            hook.Statement(sql.vendor, None, sql.text) for sql, _ in _beyond_caching(sent, id, status)
        ]
        operation = operation_of(id, route, status, statements)
        return operation if operation.writes or id.method not in READS else None

    @contextmanager
    def during(self, call: Call) -> Iterator[None]:
        self.suite.requests += 1
        if self.is_in_request:
            self.suite.concurrent += 1
            yield
            return
        self._of_request = sent = Counter[Sent]()
        concurrent = self.suite.concurrent
        with self.numbered(call) as id:
            try:
                yield
            finally:
                if self.test:
                    self._requests[id] = call.route, call.status, sent
                if self.suite.concurrent > concurrent:
                    self._concurrent.add(id)

    def note(self, statement: hook.Statement) -> AbstractContextManager[None]:
        if not self.suite.makes_tables:
            self.suite.makes_tables = bool(_MAKES_TABLES.search(statement.sql))
        if self._copier:
            self._copier.note(statement, self.is_in_request)
        if (statements := self._statements_of_sender()) is not None:
            sql = Sql(statement.vendor, sys.intern(str.__str__(statement.sql)))
            statements[Sent(sql, application_frames())] += 1
            if statements is self._of_request:
                self.suite.vendors.add(statement.vendor)
                self.suite.is_async |= hasattr(statement.connection, "run_async")
        return nullcontext()

    def note_command(self, shape: str) -> None:
        if (statements := self._statements_of_sender()) is not None:
            statements[Sent(Sql(REDIS, shape), application_frames())] += 1

    def _statements_of_sender(self) -> Counter[Sent] | None:
        """Where the present statement belongs, unless it is part of the set-up. Background work counts for
        the test's last request, so a replay that lacks this work cannot pass for that request."""
        if self.is_in_request:
            return self._of_request
        is_before_test = self._phase == "setup" and self._of_request is None
        if not self.test or is_before_test:
            return None
        sender = present_sender(self._phase != "call", self.suite.tests.get(self.test, ""))
        if sender == "background" and self._of_request is not None:
            return self._of_request
        return None if sender == "set-up" else self._of_tests[self.test, sender]


def _beyond_caching(statements: Counter[Sent], id: RequestId, status: int) -> Counter[Sent]:
    """Setting a key that expires usually fills a cache or takes a lock. So it only counts as a write of a
    request that succeeds, is meant to write, and changes no rows."""
    in_sql = [access for sql, _ in statements if sql.vendor != REDIS for access in _read(sql)[1]]
    changes_rows = any(access.changes and access.name != SESSIONS for access in in_sql)
    if status < 400 and id.method not in READS and not changes_rows:
        return statements
    caching = [sent for sent in statements if sent.sql.vendor == REDIS and _EXPIRING.match(sent.sql.text)]
    return Counter({sent: times for sent, times in statements.items() if sent not in caching})


def _writes_among(statements: Counter[Sent], sender: str) -> Iterator[SentWrite]:
    for (sql, frames), times in list(statements.items()):
        shape, accesses = _read(sql)
        if tables := frozenset(access.name for access in accesses if access.changes):
            is_procedure = EVERYTHING in tables and bool(_CALLS.match(shape))
            yield SentWrite(_place(frames), shape, tables, times, sender, is_procedure=is_procedure)


def _place(frames: tuple[Frame, ...]) -> str:
    """The innermost line of the project, or else of any other application."""
    own = [frame for frame in frames if is_own_file(frame[0])]
    return next((f"{os.path.relpath(file)}:{line}" for file, line, _ in own or frames), "")


def operation_of(id: RequestId, route: str, status: int, statements: list[hook.Statement]) -> Operation:
    """The signature of a refusal consists of its reads, because a view may have several with one status."""
    reads, inserts, changes = set[str](), set[str](), set[str]()
    reading, writing = set[str](), set[str]()
    for statement in statements:
        shape, accesses = _read(Sql(statement.vendor, statement.sql))
        for access in accesses:
            if access.name == SESSIONS:
                continue
            if not access.changes or access.name == EVERYTHING:
                reads.add(access.name)
            if access.use in ("insert", "write"):
                inserts.add(access.name)
            if access.use in ("update", "delete", "write"):
                changes.add(access.name)
            (writing if access.changes and access.name != KEYS else reading).add(shape)
    signature = digest_of(route, status, sorted(writing or reading))
    return Operation(id, route, status, signature, frozenset(reads), frozenset(inserts), frozenset(changes))


@cache
def _read(sql: Sql) -> tuple[str, list[Access]]:
    """The shape of a statement, and its accesses."""
    if sql.vendor == REDIS:
        return sql.text, [Access(access.use, KEYS) for access in of_command(sql.text.split())]
    statement = hook.Statement(sql.vendor, None, sql.text)
    if sql_text.is_chatter(statement.template):
        return statement.shape, []
    return statement.shape, statement.store.accesses(statement.template)
