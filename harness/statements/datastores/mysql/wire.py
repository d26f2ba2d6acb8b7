"""Reads the SQL statements and their results from the protocol of MySQL and MariaDB.

The packets of a response have no type, so their meaning depends on the command and on the packets before
them. Each command therefore gets a generator, which is sent packets until its response is complete.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.datastores.mysql import packets
from stormcellar.harness.statements.datastores.mysql.dialect import Mode, standard
from stormcellar.harness.statements.datastores.mysql.packets import Column, Payload
from stormcellar.harness.statements.datastores.mysql.statement import Formality, Statement
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.sql.statement import CHANGES, Outcome
from stormcellar.harness.statements.wire import Content, Wire

GREETING: Final = re.compile(rb".\0\0\0\x0a\d+\.\d+\.", re.DOTALL)
ROWS_MAX: Final = 5
_QUIT, _QUERY, _FIELDS, _CHANGE_USER, _PREPARE, _EXECUTE = 0x01, 0x03, 0x04, 0x11, 0x16, 0x17
_LONG_DATA, _CLOSE, _FETCH, _RESET, _BULK = 0x18, 0x19, 0x1C, 0x1F, 0xFA
_TLS, _COMPRESSION = 1 << 11, 1 << 5 | 1 << 26
_NO_END_OF_COLUMNS, _OPTIONAL_COLUMNS, _ATTRIBUTES, _CACHED_COLUMNS = 1 << 24, 1 << 25, 1 << 27, 1 << 36
_LATEST: Final = 0xFFFF_FFFF
"""In MariaDB, the id of the statement that was prepared last."""
_PROGRESS: Final = b"\xff\xff\xff"
_DEADLOCK: Final = 1213
_STATES: Final = {1062: "23505", _DEADLOCK: "40P01", 1205: "55P03"}
"""The exact SQLSTATEs of the errors for which MySQL only has a general one."""
_ANSI: Final = re.compile(r"\s*SET\b.*\bsql_mode\s*=[^=]*\bANSI", re.IGNORECASE | re.DOTALL)

Response = Generator[None, bytes, None]


@dataclass(slots=True)
class Prepared:
    """What both sides remember of a prepared statement between its executions."""

    sql: str
    parameters: Sequence[Column] = ()
    columns: Sequence[Column] = ()
    long_data: dict[int, bytes] = field(default_factory=dict)


class MySQLWire(Wire):
    protocol = "mysql"

    def __init__(self) -> None:
        self._requests = bytearray()
        self._responses = bytearray()
        self._capabilities = 0
        self._has_started = False
        self._status = 0
        self._has_ansi_quotes = False
        self._statements: dict[int, Prepared] = {}
        self._awaited: deque[tuple[Statement, Response]] = deque()

    # The client's packets ----------------------------------------------------------------------------

    def request(self, data: bytes) -> list[Content]:
        self._requests += data
        found: list[Content] = []
        for number, packet in packets.take_packets(self._requests):
            if not self._has_started:
                found.append(self._start(Payload(packet)))
            elif number and self._awaited:  # more of a login, or a file for LOAD DATA
                found.append(self._awaited[0][0])
            elif statement := self._command(Payload(packet)):
                found.append(statement)
        return list(dict.fromkeys(found))

    def _start(self, payload: Payload) -> Statement:
        usual, _, of_mariadb = payload.number(4), payload.take(24), payload.number(4)
        self._capabilities &= usual | of_mariadb << 32
        if self._capabilities & _TLS:
            raise ValueError("the connection is encrypted")
        if self._capabilities & _COMPRESSION:
            raise ValueError("the connection is compressed")
        self._has_started = True
        return self._await(Formality("login"), self._login())

    def _command(self, payload: Payload) -> Statement | None:
        command = payload.number(1)
        if command == _QUERY:
            if self._capabilities & _ATTRIBUTES:
                count, _ = payload.length(), payload.length()
                self._parameters(payload, Prepared(""), count)
            statement = Statement(self._sql(payload))
            return self._await(statement, self._results(statement, None))
        if command == _PREPARE:
            prepared = self._statements[_LATEST] = Prepared(self._sql(payload))
            return self._await(Formality(f"PREPARE AS {prepared.sql}"), self._preparation(prepared))
        if command in (_EXECUTE, _BULK, _LONG_DATA, _CLOSE):
            return self._use_prepared(command, payload)
        if command == _CHANGE_USER:
            return self._await(Formality("login"), self._login())
        if command in (_FETCH, _FIELDS):
            return self._await(Formality("fetch"), self._until_end())
        if command == _RESET:
            statement = Formality("ROLLBACK")
            return self._await(statement, self._results(statement, None))
        return None if command == _QUIT else self._await(Formality("command"), self._skip(1))

    def _use_prepared(self, command: int, payload: Payload) -> Statement | None:
        id = payload.number(4)
        prepared = self._statements.get(id) or Prepared("EXECUTE unknown")
        if command == _CLOSE:
            self._statements.pop(id, None)
            return None
        if command == _LONG_DATA:
            place = payload.number(2)
            prepared.long_data[place] = prepared.long_data.get(place, b"") + payload.rest()
            return None
        literals: list[str] = []
        count = sum(kind == "parameter" for kind, _ in sql_text.pieces(prepared.sql))
        if command == _EXECUTE and count:
            payload.take(5)
            if self._capabilities & _ATTRIBUTES:
                count = payload.length()
            literals = self._parameters(payload, prepared, count)
        statement = Statement(prepared.sql, literals)
        return self._await(statement, self._results(statement, prepared))

    def _sql(self, payload: Payload) -> str:
        mode = Mode(not self._status & packets.NO_BACKSLASH_ESCAPES, self._has_ansi_quotes)
        sql = standard(payload.rest(), mode)
        self._has_ansi_quotes |= _ANSI.match(sql) is not None
        return sql

    def _parameters(self, payload: Payload, prepared: Prepared, count: int) -> list[str]:
        if not count:
            return []
        nulls, has_types = payload.number((count + 7) // 8), payload.number(1)
        if has_types:
            prepared.parameters = [self._parameter(payload) for _ in range(count)]
        literals = []
        for place, column in enumerate(prepared.parameters):
            value = prepared.long_data.pop(place, None)
            if value is None and not nulls >> place & 1:
                value = payload.binary_value(column)
            literals.append(packets.literal(value, column))
        return literals

    def _parameter(self, payload: Payload) -> Column:
        kind, flags = payload.take(2)
        if self._capabilities & _ATTRIBUTES:
            payload.value()  # its name
        return Column(kind, bool(flags & 0x80))

    def _await(self, statement: Statement, response: Response) -> Statement:
        next(response)
        self._awaited.append((statement, response))
        return statement

    # The server's packets ----------------------------------------------------------------------------

    def response(self, data: bytes) -> list[Content]:
        self._responses += data
        answered: list[Content] = []
        for _, packet in packets.take_packets(self._responses):
            if not self._capabilities:
                self._greet(Payload(packet.partition(b"\0")[2]))
            elif self._awaited and not packet.startswith(_PROGRESS) and self._completes(packet):
                statement, _ = self._awaited.popleft()
                statement.outcomes = statement.outcomes or [Outcome(message="ok")]
                statement.is_in_transaction = bool(self._status & packets.IN_TRANSACTION)
                answered.append(statement)
        return answered

    def _greet(self, payload: Payload) -> None:
        _, low, _, high, _, of_mariadb = map(payload.number, (13, 2, 3, 2, 7, 4))
        self._capabilities = low | high << 16 | of_mariadb << 32

    def _completes(self, packet: bytes) -> bool:
        statement, response = self._awaited[0]
        if packet.startswith(packets.ERROR):
            number, state, message = packets.error_of(packet)
            statement.error = _STATES.get(number, state)
            statement.outcomes.append(Outcome(message=f"ERROR: {message}"))
            if number == _DEADLOCK:  # after other errors, the transaction continues
                self._status &= ~packets.IN_TRANSACTION
            return True
        try:
            response.send(packet)
        except StopIteration:
            return True
        return False

    def _login(self) -> Response:
        packet = yield
        while not packet.startswith(packets.OK):
            packet = yield
        self._ok(packet)

    def _skip(self, count: int) -> Response:
        for _ in range(count):
            yield

    def _until_end(self) -> Response:
        while not packets.is_end((yield)):
            pass

    def _preparation(self, prepared: Prepared) -> Response:
        _, id, columns, parameters = map(Payload((yield)).number, (1, 4, 2, 2))
        self._statements[id] = prepared
        if parameters:
            yield from self._columns(parameters)
        if columns:
            prepared.columns = yield from self._columns(columns)

    def _columns(self, count: int) -> Generator[None, bytes, list[Column]]:
        columns: list[Column] = []
        while len(columns) < count:
            columns.append(packets.column_of((yield)))
        if not self._capabilities & _NO_END_OF_COLUMNS:
            self._end((yield))
        return columns

    def _results(self, statement: Statement, prepared: Prepared | None) -> Response:
        while True:
            packet = yield
            if packet.startswith(packets.NULL):  # the server asks for the file of LOAD DATA
                continue
            if packet.startswith(packets.OK):
                outcome = self._ok(packet)
                if not (outcome.count or CHANGES.match(statement.shape)):
                    is_rollback = statement.shape.upper().startswith("ROLLBACK")
                    outcome.message = "rolled back" if is_rollback else "ok"
            else:
                outcome = yield from self._rows(Payload(packet), prepared)
            statement.outcomes.append(outcome)
            if not self._status & packets.MORE_RESULTS:
                return

    def _rows(self, head: Payload, prepared: Prepared | None) -> Generator[None, bytes, Outcome]:
        count = head.length()
        if self._capabilities & (_CACHED_COLUMNS | _OPTIONAL_COLUMNS) and not head.number(1):
            count = 0
        self._status &= ~packets.HAS_CURSOR
        columns: Sequence[Column] = yield from self._columns(count)
        if prepared is not None:
            columns = prepared.columns = columns or prepared.columns
        outcome = Outcome()
        while not self._status & packets.HAS_CURSOR:
            if packets.is_end(packet := (yield)):
                self._end(packet)
                break
            outcome.count += 1
            if outcome.count <= ROWS_MAX:
                outcome.rows.append(_row(Payload(packet), columns, is_binary=prepared is not None))
        return Outcome(message="a cursor") if self._status & packets.HAS_CURSOR else outcome

    def _ok(self, packet: bytes) -> Outcome:
        """An update counts the rows that it has matched, even if they had its values already."""
        payload = Payload(packet[1:])
        count, new_id, self._status = payload.length(), payload.length(), payload.number(2)
        if matched := re.search(rb"Rows matched: (\d+)", payload.rest()):
            return Outcome(int(matched[1]))
        return Outcome(count, new_id=new_id)

    def _end(self, packet: bytes) -> None:
        if self._capabilities & _NO_END_OF_COLUMNS:
            self._ok(packet)
        else:
            self._status = Payload(packet[3:]).number(2)


def _row(payload: Payload, columns: Sequence[Column], is_binary: bool) -> str:
    nulls = payload.number(1 + (len(columns) + 9) // 8) >> 10 if is_binary else 0
    literals = []
    for place, column in enumerate(columns):
        value = None
        if not nulls >> place & 1:
            value = payload.binary_value(column) if is_binary else payload.value()
        literals.append(passwords.masked_literal(column.name, packets.literal(value, column)))
    return f"({', '.join(literals)})"
