"""Reads the SQL statements and their results from PostgreSQL's protocol, version 3.

The server answers a client's messages strictly in their order, so the reader keeps a queue of the messages
that still await their responses. After an error the server skips all messages up to the next `Sync`, and so
does the reader. See "Message Flow" in the chapter "Frontend/Backend Protocol" of PostgreSQL's manual.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

from stormcellar import passwords
from stormcellar.harness.statements.datastores.postgres.values import literal
from stormcellar.harness.statements.sql import comments as sql_comments
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.wire import Content, Wire
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

STARTUP: Final = re.compile(rb"\0\0..(\0\x03\0.|\x04\xd2\x16[\x2e-\x30])", re.DOTALL)
"""The first message of a client: its login, or a request for encryption or for a cancellation."""
ROWS_MAX: Final = 5
SKIPPED: Final = "not executed, because an earlier statement failed"
_ANSWERED_BY: Final = {"1": "P", "2": "B", "3": "C", "T": "D", "n": "D", "C": "E", "s": "E", "I": "E"}
"""The message of the extended protocol whose response ends with each message of the server."""
_MORE_LOGIN: Final = (b"\0\0\0\0", b"\0\0\0\x0c")
"""The codes of `AuthenticationOk` and `AuthenticationSASLFinal`, after which the server goes on."""


class Fields:
    """The body of a message, read from left to right."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._start = 0

    def take(self, size: int) -> bytes:
        self._start += size
        return self._body[self._start - size : self._start]

    def text(self) -> str:
        end = self._body.find(b"\0", self._start)
        text = self.take((len(self._body) if end < 0 else end) - self._start)
        self._start += 1
        return text.decode(errors="backslashreplace")

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def numbers(self, size: int) -> list[int]:
        return [self.number(size) for _ in range(self.number(2))]

    def values(self) -> list[bytes | None]:
        return [None if (size := self.number(4)) >> 31 else self.take(size) for _ in range(self.number(2))]


@dataclass(slots=True)
class Prepared:
    """A prepared statement. `columns` is the body of its `RowDescription`."""

    sql: str
    parameters: Sequence[int] = ()
    columns: bytes = b""


@dataclass(slots=True)
class Portal:
    """A prepared statement with its parameters. `bind` is the body of the message that has made it."""

    statement: Prepared
    bind: bytes = b""
    columns: bytes = b""

    def read(self) -> tuple[list[str], list[int]]:
        """The parameters as literals, and the formats of the result's columns."""
        fields = Fields(self.bind)
        fields.text(), fields.text()
        formats = fields.numbers(2)
        return _literals(fields.values(), formats, self.statement.parameters), fields.numbers(2)


@dataclass(slots=True)
class Outcome:
    """The result of one statement. `rows` are the first of them, and `count` counts them all."""

    columns: bytes = b""
    rows: list[bytes] = field(default_factory=list)
    count: int = 0
    tag: str = ""
    message: str = ""
    """What stands in place of the rows, such as an error."""

    def describe(self, formats: Sequence[int]) -> str:
        if self.message:
            return self.message
        if self.rows:
            more = self.count - len(self.rows)
            rows = ", ".join(self._row(row, formats) for row in self.rows)
            return f"{rows} and {more} more {'row' if more == 1 else 'rows'}" if more else rows
        if not (changed := self.tag.rpartition(" ")[2]).isdecimal():
            return "rolled back" if self.tag == "ROLLBACK" else "ok"
        return {"0": "no rows", "1": "1 row"}.get(changed, f"{changed} rows")

    def _row(self, row: bytes, formats: Sequence[int]) -> str:
        fields = Fields(self.columns)
        columns = [(fields.text(), fields.take(18)) for _ in range(fields.number(2))]
        types = [int.from_bytes(rest[6:10], "big") for _, rest in columns]
        values = _literals(Fields(row).values(), formats or [any(rest[16:]) for _, rest in columns], types)
        for place, (name, _) in enumerate(columns[: len(values)]):
            if passwords.is_password(name) and values[place].startswith("'"):
                values[place] = passwords.masked_string(values[place])
        return f"({', '.join(map(passwords.masked, values))})"


class Statement(Content):
    """A simple query, which may hold several statements, or the execution of a portal."""

    def __init__(self, portal: Portal) -> None:
        self.portal = portal
        self.outcomes: list[Outcome] = []

    @cached_property
    def text(self) -> str:
        return sql_text.masked(sql_text.bound(self.portal.statement.sql, self.portal.read()[0]))

    @property
    def shape(self) -> str:
        return sql_text.shape(self.portal.statement.sql)

    @property
    def is_chatter(self) -> bool:
        sql = self.portal.statement.sql
        return sql_text.is_chatter(sql) or ("set_config" in sql and sql_text.is_drivers_setting(self.text))

    @property
    def place(self) -> tuple[str, int, str] | None:
        return sql_comments.place(self.portal.statement.sql)

    @property
    def result(self) -> str:
        formats = self.portal.read()[1]
        if self.portal.bind and not formats:
            formats = [0]  # the columns may have been described for another portal
        return "; ".join(outcome.describe(formats) for outcome in self.outcomes)

    @property
    def is_empty(self) -> bool:
        counts = [each.tag.rpartition(" ")[2] for each in self.outcomes]
        return {count for count in counts if count.isdecimal()} == {"0"} and not any(
            each.count for each in self.outcomes
        )


class Formality(Statement):
    """A request that executes no statement, such as a login, or a preparation in a round trip of its own."""

    @property
    def is_chatter(self) -> bool:
        return True


def _formality(text: str) -> Formality:
    return Formality(Portal(Prepared(text)))


class Awaited(NamedTuple):
    """A message of the client that has not been answered. `letter` is its type, or `L` for a part of the
    login. `request` is complete with its response, and `subject` is what it describes or prepares."""

    letter: str
    request: Statement | None = None
    subject: Prepared | Portal | None = None


class PostgresWire(Wire):
    protocol = "sql"

    def __init__(self) -> None:
        self._requests = bytearray()
        self._responses = bytearray()
        self._has_started = False
        self._statements: dict[str, Prepared] = {}
        self._portals: dict[str, Portal] = {}
        self._awaited: deque[Awaited] = deque()
        self._unused: Prepared | None = None
        """The statement that was prepared last, unless it has been executed."""
        self._latest: Statement | None = None
        """The last request of the present write."""
        self._copying: Statement | None = None
        self._outcome = Outcome()
        self._is_in_transaction = False

    # The client's messages ---------------------------------------------------------------------------

    def request(self, data: bytes) -> list[Content]:
        self._requests += data
        if not self._has_started:
            return self._start()
        self._latest = None
        requests = [self._request(letter, body) for letter, body in _messages(self._requests)]
        return list(dict.fromkeys(filter(None, requests)))

    def _start(self) -> list[Content]:
        """Reads one of the first messages, which have no letter."""
        if len(self._requests) < 8 or len(self._requests) < (
            size := int.from_bytes(self._requests[:4], "big")
        ):
            return []
        self._has_started = self._requests[4:6] == b"\0\x03"
        login = _formality("cancel" if self._requests[4:8] == b"\x04\xd2\x16\x2e" else "login")
        del self._requests[:size]
        self._awaited.append(Awaited("L", login))
        return [login, *(self.request(b"") if self._has_started else ())]

    def _request(self, letter: str, body: bytes) -> Statement | None:
        fields = Fields(body)
        match letter:
            case "Q":
                return self._await("Q", Statement(Portal(Prepared(fields.text()))))
            case "P":
                name = fields.text()
                self._unused = self._statements[name] = Prepared(fields.text(), fields.numbers(4))
                self._awaited.append(Awaited("P"))
            case "B":
                portal, name = fields.text(), fields.text()
                self._portals[portal] = Portal(
                    self._statements.get(name) or Prepared(f"EXECUTE {name}"), body
                )
                self._awaited.append(Awaited("B"))
            case "D":
                subjects = self._statements if fields.take(1) == b"S" else self._portals
                self._awaited.append(Awaited("D", None, subjects.get(fields.text())))
            case "E":
                self._unused = None
                return self._await("E", Statement(self._portals.get(fields.text()) or Portal(Prepared(""))))
            case "C":
                (self._statements if fields.take(1) == b"S" else self._portals).pop(fields.text(), None)
                self._awaited.append(Awaited("C"))
            case "H" | "S" if self._copying is None:  # the server ignores both during a COPY
                return self._flush(letter)
            case "d" | "c" | "f":
                copying, self._copying = self._copying, self._copying if letter == "d" else None
                self._latest = copying
                return copying
            case "p":
                return self._await("L", _formality("login"))
            case "F":
                return self._await("Q", Statement(Portal(Prepared("function call"))))  # as for large objects
        return None

    def _await(self, letter: str, request: Statement) -> Statement:
        self._latest = request
        self._awaited.append(Awaited(letter, request))
        return request

    def _flush(self, letter: str) -> Statement | None:
        """The client now waits for the server. If it has executed nothing, that is a request of its own."""
        unused, self._unused = self._unused, None
        last = self._awaited[-1] if self._awaited else None
        request = None
        if unused is not None:
            request = _formality(f"PREPARE AS {unused.sql}")
        elif letter == "S" and not (last and last.letter == "E" and last.request is self._latest):
            request = _formality("Sync")
        if letter == "S":
            self._awaited.append(Awaited("S", request))
        elif request and last:
            self._awaited[-1] = last._replace(request=request)
        return request

    # The server's messages ---------------------------------------------------------------------------

    def response(self, data: bytes) -> list[Content]:
        answered: list[Content] = []
        if not self._has_started:
            if data != b"N":
                raise ValueError("the connection is encrypted")
            self._finish(answered)
            return answered
        self._responses += data
        for letter, body in _messages(self._responses):
            if self._awaited:  # anything else is a notice, or the error of a server that shuts down
                self._response(letter, body, answered)
        return answered

    def _response(self, letter: str, body: bytes, answered: list[Content]) -> None:
        first, outcome = self._awaited[0], self._outcome
        match letter:
            case "D":
                outcome.count += 1
                if outcome.count <= ROWS_MAX:
                    outcome.rows.append(body)
            case "t" if isinstance(first.subject, Prepared):
                first.subject.parameters = Fields(body).numbers(4)
            case "T":
                (first.subject or outcome).columns = body
                if isinstance(first.subject, Portal):  # JDBC only describes a statement's first portal
                    first.subject.statement.columns = body
            case "C" | "s" | "I" if first.request:
                self._complete(first.request, Fields(body).text())
            case "G":
                self._begin_copy(first)
            case "E":
                self._fail(body, answered)
            case "R" if body[:4] not in _MORE_LOGIN:
                self._finish(answered)
            case "Z":
                self._is_in_transaction = body != b"I"
                self._skip(answered)
                self._finish(answered)
        if _ANSWERED_BY.get(letter) == first.letter and not self._awaits_sync():
            self._finish(answered)

    def _awaits_sync(self) -> bool:
        """Whether the first message is an `Execute` right before a `Sync`. The `Sync` commits unless a
        transaction is open, and that may still fail, so its response belongs to the statement."""
        awaited = self._awaited
        if len(awaited) < 2 or (awaited[0].letter, awaited[1]) != ("E", Awaited("S")):
            return False
        request = awaited.popleft().request
        awaited[0] = Awaited("S", request)
        return True

    def _complete(self, request: Statement, tag: str) -> None:
        outcome, self._outcome = self._outcome, Outcome()
        outcome.tag = tag
        outcome.columns = outcome.columns or request.portal.columns or request.portal.statement.columns
        request.outcomes.append(outcome)
        self._is_in_transaction = tag not in ("COMMIT", "ROLLBACK")  # until `ReadyForQuery` tells

    def _begin_copy(self, first: Awaited) -> None:
        self._copying = first.request
        self._awaited = deque(each for each in self._awaited if each.letter != "S")

    def _fail(self, body: bytes, answered: list[Content]) -> None:
        """Gives the error to the first request that waits, because a `Parse` or a `Bind` fails for it."""
        parts = {part[0]: part[1:] for part in iter(Fields(body).text, "")}
        self._outcome, self._copying = Outcome(), None
        while self._awaited and self._awaited[0].request is None and self._awaited[0].letter != "S":
            self._awaited.popleft()
        if self._awaited and (request := self._awaited[0].request):
            request.error = parts.get("C", "XX000")
            request.outcomes.append(Outcome(message=f"{parts.get('S', 'ERROR')}: {parts.get('M', '')}"))
            is_fatal = parts.get("V", parts.get("S")) != "ERROR"
            self._is_in_transaction &= not is_fatal
            if is_fatal or not (self._awaited[0].letter in ("S", "Q") or self._awaits_sync()):
                self._finish(answered)

    def _skip(self, answered: list[Content]) -> None:
        """Takes the messages that the server has skipped after an error."""
        while self._awaited and self._awaited[0].letter not in ("S", "Q", "L"):
            if request := self._awaited[0].request:
                request.error = "25P02"
                request.outcomes.append(Outcome(message=SKIPPED))
            self._finish(answered)

    def _finish(self, answered: list[Content]) -> None:
        """The first of the awaited messages has been answered."""
        if self._awaited and (request := self._awaited.popleft().request):
            request.outcomes = request.outcomes or [Outcome()]
            request.is_in_transaction = self._is_in_transaction
            answered.append(request)


def _messages(buffer: bytearray) -> Iterator[tuple[str, bytes]]:
    """Takes the complete messages out of the buffer. Each has a letter, a length and a body."""
    while len(buffer) >= 5 and len(buffer) >= (end := 1 + max(4, int.from_bytes(buffer[1:5], "big"))):
        letter, body = chr(buffer[0]), bytes(buffer[5:end])
        del buffer[:end]
        yield letter, body


def _literals(values: Sequence[bytes | None], formats: Sequence[int], types: Sequence[int]) -> list[str]:
    """A single format applies to all values. Format 1 is binary."""
    formats = [*formats] * len(values) if len(formats) == 1 else [*formats, *[0] * len(values)]
    return list(map(literal, values, formats, [*types, *[0] * len(values)]))
