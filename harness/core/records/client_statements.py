"""Removes the clients' statements and data from the log of a database that others use, too.

A statement has its client's data, and may have a password in any spelling. The run's own statements are
removed as well, because its history has them.

A node's log may mix several programs, so each line is recognized by the form of its server's entries, and
only gets that server's rules. The rules merely propose a cut. The logs are judged afterwards, so `_Filter`
refuses any cut that would hide a failure, unless the server itself has marked the text as a client's.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from stormcellar.harness.hosts.agent.failure_reports import OWN, LogScanner
from stormcellar.marks import ALWAYS

LEFT_OUT: Final = "[left out]"


class _Author(Enum):
    """Who has written the text after a cut."""

    CLIENT = auto()
    """No failure in it is the server's."""
    ERROR = auto()
    """It is a response to a client, so it is no crash. But the user's own patterns may look for it."""
    UNKNOWN = auto()


class _Cut(NamedTuple):
    """The text is left out from this position on."""

    position: int
    author: _Author = _Author.UNKNOWN


# PostgreSQL ------------------------------------------------------------------------------------------

_DETAILS: Final = ("DETAIL", "HINT", "CONTEXT", "LOCATION", "BACKTRACE")
_STATEMENTS: Final = ("STATEMENT", "QUERY")
_SEVERITIES: Final = ("DEBUG", "INFO", "NOTICE", "WARNING", "ERROR", "LOG", "FATAL", "PANIC")
_POSTGRESQL: Final = re.compile(
    rf"(?P<kind>{'|'.join(_SEVERITIES + _DETAILS + _STATEMENTS)}):(?:  |$)(?:[\dA-Z]{{5}}: )?"
)
"""Journald removes the spaces if the text only begins in the next line."""
_PROCESS: Final = re.compile(r"\[\d+(?:-\d+)?\]")
_TRANSLATED: Final = re.compile(r"[^\[]*\[\d+\] (?:\S+ )?(?P<kind>[^\W\da-z]{4,}) ?:  ")
_SYSLOG_REST: Final = re.compile(r"\[\d+-(?!1\])\d+\] ")
"""Syslog gets an entry in numbered pieces, between which those of other processes may come. So only the first
one is kept, which has the beginning of the message. A whole entry looks alike with the prefix `[%p-%l]`."""
_POSTGRESQL_REST: Final = re.compile(r"\t|\[\d+\] ")
_OWN_MESSAGE: Final = re.compile(
    r"""(?:the\ )?database\ system\ |starting\ (?:PostgreSQL|\S+\ recovery|backup|logical)|listening\ on\ IP
    |listening\ on\ Unix|redirecting\ log|ending\ log|shutting\ down|aborting\ (?:any\ active|startup)
    |received\ (?:SIGHUP|promote|\w+\ shutdown)|terminating\ (?:any\ other|connection|wal)
    |all\ server\ processes|.{1,80}\ \(PID\ \d+\)\ (?:was\ terminated|exited)|issuing\ SIG
    |(?:checkpoint|restartpoint)s?\ (?:starting|complete|are\ occurring)|redo\ (?:starts|done|is\ not|in\ pro)
    |recovery\ (?:restart|stopping|has\ paused)|entering\ standby|consistent\ recovery|last\ completed\ trans
    |(?:archive|completed\ backup)\ recovery|(?:archive|restore)\ command\ (?:failed|was)|restored\ log\ file
    |(?:re)?started\ (?:WAL\ )?streaming|replication\ terminated|waiting\ for\ WAL|primary\ server\ contains
    |(?:selected\ new|new\ target|new|fetching)\ timeline|standby\ "|logical\ (?:replication|decoding)\ \w+
    |invalid\ (?:record|magic|resource|contrecord|checkpoint|primary|page)|unexpected\ (?:EOF|pageaddr|timel)
    |record\ with\ incorrect|incorrect\ resource|parameter\ "|configuration\ file\ "
    |connection\ (?:received|authorized|authenticated)|disconnection:\ |canceling\ (?:the\ )?wait
    |could\ not\ (?:(?:receive|send)\ data|connect\ to|bind|fork|(?:open|read|write|create|remove|rename
        |stat|fsync|flush|extend)\ (?:from\ |to\ )?(?:\w+\ )?(?:file|directory|block|socket))
    |End\ of\ WAL|Last\ completed|The\ postmaster\ has|The\ transaction\ has\ already|Consistent\ recovery
    |In\ a\ moment|This\ (?:probably\ )?means|WAL\ redo\ at|Streaming\ transactions|Future\ log""",
    re.VERBOSE,
)
"""The messages that are kept below the severity FATAL, because any function can log a text of its own."""
_QUOTES_CLIENT: Final = re.compile(
    r"(?:duration: [\d.]+ ms  )?(?:statement|plan|AUDIT|(?:execute|parse|bind) [^:]*):(?:\s|$)"
    r"|(?:Failed process was running|[Pp]arameters|prepare): "
)
_NAME: Final = r"[\w./:$-]*"
_QUOTED: Final = re.compile(
    rf'(?P<value>(?:: |changed to |near |option )(?="))|worker "[\w ]*"|"{_NAME}"|(?P<text>(?="))'
)
"""Of what a message has in quotes, only the names of things are kept, and no values."""


def _cut_of_postgresql(kind: str, text: str, start: int, is_after_error: bool = False) -> _Cut | None:
    """The message begins at `start`."""
    if kind in _STATEMENTS:
        return _Cut(start, _Author.CLIENT)
    if label := _QUOTES_CLIENT.match(text, start):
        return _Cut(label.end(), _Author.CLIENT)
    if kind == "ERROR" or (kind in _DETAILS and is_after_error):
        return _Cut(start, _Author.ERROR)
    if kind in ("FATAL", "PANIC") or _OWN_MESSAGE.match(text, start):
        return _first_value(_QUOTED, text, start)
    return _Cut(start)


def _first_value(quoted: re.Pattern[str], text: str, start: int) -> _Cut | None:
    return next((_Cut(found.end()) for found in quoted.finditer(text, start) if found.lastgroup), None)


# MySQL and MariaDB -----------------------------------------------------------------------------------

_TIME: Final = r"(?:\d{4}-\d\d-\d\d[T ]|\d{6} ) ?\d\d?:\d\d:\d\d"
_MYSQL: Final = re.compile(rf"{_TIME}\S* +(?:\d+ )?\[(?:System|Note|Warning|ERROR)\] ")
_MYSQL_LABEL: Final = re.compile(r"\b(?:Statement|[Qq]uery|SQL(?=: (?!Error|Could))): (?=\S)")
_MYSQL_STATEMENT: Final = re.compile(
    rf"Query \(\w+\): |(?:{_TIME}\S*)?\s+\d+ (?:Query|Prepare|Execute)\t|(?:MySQL|MariaDB) thread id "
    r"|# User@Host: "
)
_MYSQL_QUOTED: Final = re.compile(
    rf"(?P<value>(?:Duplicate entry|value:) )|(?<!\w)'(?:\w+@(?=[\w.-]+:\d))?{_NAME}'|(?P<text>(?<!\w)(?='))"
    r"|(?P<record>\blen \d+; hex |\(info_bits=)"
)
_INNODB_RECORD: Final = re.compile(r"(?:PHYSICAL RECORD: .*?| ?\d+:)? len \d+; hex ")
_NEXT_ENTRY: Final = re.compile(
    rf"{_TIME}|\d\d:\d\d:\d\d UTC|\*\*\* |InnoDB: |(?:mysqld|mariadbd): |Connection ID |==> |\S+\.service: "
)
"""MySQL does not mark the further lines of a statement, so only another entry shows where they end."""

# Other servers ---------------------------------------------------------------------------------------

_REDIS: Final = r"\d+:[MSCX] \d\d \w{3} "
_OTHERS: Final = re.compile(
    rf"(?:{_REDIS}.*?)?argv\[\d+\]:? |{_REDIS}.*?Latest backlog is: "
    r'|.*?(?:\brequest (?="\w+:)|\brequest content = |\btrace\[\d+\] )'  # etcd 3.4
    rf"|{_TIME}\S* INFO: Changed \S+ from "  # Patroni
)
_ANY_ENTRY: Final = re.compile(rf'{_NEXT_ENTRY.pattern}|{_REDIS}|\{{"(?:t|ts|level|timestamp)":')
_FIELDS: Final = (
    *("statement", "query", "internal_query", "parameter"),  # PostgreSQL
    *("command", "originatingCommand", "commandArgs", "cmd", "cmdObj", "filter"),  # MongoDB
    *("CRUD", "oplogEntry", "keyValue"),
    *("request", "request content"),  # etcd
)
"""Those of logs in JSON that only a client fills."""
_MIXED_FIELDS: Final = ("context", "detail", "hint", "errMsg")
_FIELD: Final = re.compile(rf'"(?:{"|".join(_FIELDS + _MIXED_FIELDS)})": ?')
_OTHER_EVIDENCE: Final = ("Traceback (most recent call last):", ALWAYS, '"antithesis_assert"')
"""What the analysis of a log looks for besides the table of failures."""


def without_statements(lines: Iterable[str], bug_patterns: Sequence[str] = ()) -> Iterator[str]:
    """The lines have no ends."""
    own = _Filter(bug_patterns)
    for line in lines:
        if (cleaned := own.clean(line)) is not None:
            yield cleaned


class _Filter:
    """Takes the lines of one log in their order."""

    def __init__(self, bug_patterns: Sequence[str]) -> None:
        self._bug_patterns = bug_patterns
        self._has_seen_postgresql = False
        self._is_after_error = False
        self._postgresql_rest: _Author | None = _Author.UNKNOWN
        """The author of the further lines of an entry that was cut. A log may begin in the middle of one."""
        self._is_in_mysql_statement = False

    def clean(self, line: str) -> str | None:
        """Returns None if the whole line is left out."""
        rest = self._author_of_rest(line)
        if rest is not None and not self._hides_failure(line, _Cut(0, rest)):
            return None
        self._postgresql_rest, self._is_in_mysql_statement = None, False
        if rest is not None:
            return line
        if line.startswith("{"):
            return self._of_json(line)
        cut = self._cut_of(line)
        if cut is not None and not self._hides_failure(line, cut):
            return line[: cut.position] + LEFT_OUT
        if cut is not None and cut.author is _Author.UNKNOWN:  # the report may have further lines
            self._postgresql_rest, self._is_in_mysql_statement = None, False
        return line

    def _hides_failure(self, text: str, cut: _Cut) -> bool:
        if cut.author is _Author.UNKNOWN and any(sign in text for sign in _OTHER_EVIDENCE):
            return True
        for report in LogScanner(self._bug_patterns).scan([(0, text)]):
            if cut.author is _Author.UNKNOWN or (cut.author is _Author.ERROR and report.pattern is OWN):
                return True
            if text.find(report.groups["text"]) in range(cut.position):
                return True
        return False

    def _author_of_rest(self, line: str) -> _Author | None:
        """None unless the line continues an entry, and is to be left out."""
        if _SYSLOG_REST.match(line):
            entry = _POSTGRESQL.search(line.partition("\t")[0])
            if entry and entry["kind"] in _SEVERITIES:
                return None
            self._postgresql_rest = _Author.ERROR if self._has_seen_postgresql else _Author.UNKNOWN
            return self._postgresql_rest if entry or "\t" in line else _Author.UNKNOWN
        if self._postgresql_rest is not None and line.startswith("\t"):
            return self._postgresql_rest
        if self._postgresql_rest is None and not self._is_in_mysql_statement:
            return None
        if _POSTGRESQL.search(line) or _TRANSLATED.match(line):
            return None
        if self._is_in_mysql_statement:
            return None if _ANY_ENTRY.match(line) else _Author.UNKNOWN
        return _Author.UNKNOWN if _POSTGRESQL_REST.match(line) and self._has_seen_postgresql else None

    def _cut_of(self, line: str) -> _Cut | None:
        """Also notes how the entry may continue."""
        if statement := _MYSQL_STATEMENT.match(line):
            self._is_in_mysql_statement = True
            return _Cut(statement.end(), _Author.CLIENT)
        if entry := _MYSQL.match(line):
            return self._cut_of_mysql(line, entry.end())
        found = _INNODB_RECORD.match(line) or _OTHERS.match(line)
        if found and not _POSTGRESQL.search(line, 0, found.end()):
            return _Cut(found.end())
        if entry := _TRANSLATED.match(line) or _POSTGRESQL.search(line):
            return self._cut_of_entry(line, entry)
        return None

    def _cut_of_entry(self, line: str, entry: re.Match[str]) -> _Cut | None:
        """Another program may pad its levels so that they look like PostgreSQL's severities."""
        kind = entry["kind"]
        if kind in ("LOG", *_STATEMENTS) or _PROCESS.search(line, 0, entry.start("kind")):
            self._has_seen_postgresql = True
        cut = _cut_of_postgresql(kind, line, entry.end(), self._is_after_error)
        if cut is not None and not self._has_seen_postgresql:
            cut = None if line.startswith(" ", entry.end()) else _Cut(cut.position)
        if kind not in _DETAILS:
            self._is_after_error = kind == "ERROR"
        self._postgresql_rest = cut.author if cut else None
        return cut

    def _cut_of_mysql(self, line: str, start: int) -> _Cut | None:
        cut, label = _first_value(_MYSQL_QUOTED, line, start), _MYSQL_LABEL.search(line, start)
        has_open_quote = cut is not None and line.count("'", cut.position) % 2 == 1
        self._is_in_mysql_statement = label is not None or has_open_quote
        if label is not None and (cut is None or label.end() <= cut.position):
            return _Cut(label.end(), _Author.CLIENT)
        return cut

    def _of_json(self, line: str) -> str:
        try:
            record = json.loads(line)
            cleaned = self._without_fields(record)
        except (ValueError, RecursionError):
            found = _FIELD.search(line)
            return self._applied(line, _Cut(found.end(), _Author.ERROR) if found else None)
        if cleaned == record:
            return line
        shorter = json.dumps(cleaned, separators=(",", ":"))
        whole = _Cut(0, _Author.ERROR)
        if self._hides_failure(line, whole) and not self._hides_failure(shorter, whole):
            return line
        return shorter

    def _without_fields(self, value: Any, name: str = "", severity: str = "") -> Any:
        if name in _FIELDS and value:
            return LEFT_OUT
        if name in _MIXED_FIELDS and value:
            is_quotation = severity == "ERROR" or _QUOTES_CLIENT.match(str(value))
            return LEFT_OUT if is_quotation or not self._hides_failure(str(value), _Cut(0)) else value
        if isinstance(value, dict):
            severity = str(value.get("error_severity", ""))
            return {field: self._without_fields(item, field, severity) for field, item in value.items()}
        if isinstance(value, list):
            return [self._without_fields(item) for item in value]
        if name == "message" and isinstance(value, str) and (severity or _QUOTES_CLIENT.match(value)):
            return self._applied(value, _cut_of_postgresql(severity, value, 0))
        return value

    def _applied(self, text: str, cut: _Cut | None) -> str:
        return text if cut is None or self._hides_failure(text, cut) else text[: cut.position] + LEFT_OUT
