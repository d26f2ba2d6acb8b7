"""Histories of dbcop, which PolySI and others use, too: its binary files, its JSON, and its text.

    [x:=1 y:=2] [y==2 x:=3]!      a session of two transactions; the second one was aborted
    ---
    [x==? y:=4]                   another session; x was not written before

Keys in binary files begin as 0, which is read as nil."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from struct import Struct
from typing import Any, Final

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.sessions import Done, add_sessions
from stormcellar.checkers.formats.source import DBCOP, Source, exactly, lines, refusal
from stormcellar.checkers.history import HistoryError

_JSON: Final = re.compile(
    r'\s*(?:\{\s*"(?:params|info|data)"\s*:|\[\s*\[\s*(?:\]|\{\s*"(?:events|committed|success)"))'
)
_TEXT: Final = re.compile(r"\s*(?://[^\n]*\s+)*\[[A-Za-z_]\w*(?::=|==)")
_EXAMPLE: Final = '{"events": [{"Read": {"variable": 0, "version": 1}}], "committed": true}'

_NUMBER: Final = Struct("<Q")
_EVENT: Final = Struct("<?QQ?")
_HEADER_BYTES: Final = 5 * _NUMBER.size
_TEXTS: Final = 3
_ACCESS: Final = r"[A-Za-z_]\w*(?::=\d{1,20}|==(?:\d{1,20}|\?))"
_TRANSACTION: Final = re.compile(rf"\[({_ACCESS}(?:\s+{_ACCESS})*)\](!?)\s*")


def is_dbcop(source: Source) -> bool:
    return source.binary == DBCOP or bool(_JSON.match(source.head) or _TEXT.match(source.head))


def read_dbcop(source: Source, builder: Builder) -> None:
    if source.binary:
        sessions = _binary_sessions(source)
    else:
        sessions = _text_sessions(source) if _TEXT.match(source.head) else _json_sessions(source)
    add_sessions(list(sessions), builder)


def _binary_sessions(source: Source) -> Iterator[list[Done]]:
    """The format `bincode`: numbers of 8 bytes, the lowest first; texts and lists after their length."""
    exactly(source, _HEADER_BYTES)
    for _ in range(_TEXTS):
        exactly(source, _number(source))
    for _ in range(_number(source)):
        session = []
        for _ in range(_number(source)):
            events = _EVENT.iter_unpack(exactly(source, _number(source) * _EVENT.size))
            accesses = [
                ["w", key, value] if is_write else ["r", key, value or None]
                for is_write, key, value, is_done in events
                if is_done
            ]
            session.append(Done(accesses, exactly(source, 1) == b"\1"))
        yield session


def _number(source: Source) -> int:
    number: int = _NUMBER.unpack(exactly(source, _NUMBER.size))[0]
    return number


def _text_sessions(source: Source) -> Iterator[list[Done]]:
    session: list[Done] = []
    for number, data in enumerate(lines(source), 1):
        line = data.decode(errors="replace").partition("//")[0].strip()
        if line and not line.strip("-"):
            yield session
            session = []
            continue
        place = 0
        while place < len(line):
            match = _TRANSACTION.match(line, place)
            if match is None:
                wanted = "a transaction of dbcop is like [x:=1 y==2]"
                raise refusal(source.name, number, f"{wanted}, not {line[place : place + 60]!r}")
            session.append(Done([_access(word) for word in match[1].split()], not match[2]))
            place = match.end()
    yield session


def _access(text: str) -> list[Any]:
    if ":=" in text:
        key, _, value = text.partition(":=")
        return ["w", key, int(value)]
    key, _, value = text.partition("==")
    return ["r", key, None if value == "?" else int(value)]


def _json_sessions(source: Source) -> Iterator[list[Done]]:
    try:
        form: Any = json.loads(source.file.read())
    except (ValueError, RecursionError) as error:
        raise HistoryError(f"{source.name}: this is not JSON ({error})") from None
    sessions = form.get("data") if isinstance(form, dict) else form
    if not isinstance(sessions, list) or not all(isinstance(session, list) for session in sessions):
        wanted = "dbcop's data is a list of sessions, each a list of transactions"
        raise HistoryError(f"{source.name}: {wanted}, not {sessions!r:.60}")
    for number, session in enumerate(sessions):
        try:
            done = [_json_transaction(transaction) for transaction in session]
        except HistoryError as error:
            raise HistoryError(f"{source.name}: session {number}: {error}") from None
        yield done


def _json_transaction(transaction: Any) -> Done:
    """HistoryError if it does not say whether it committed, or has a field that we do not know."""
    if not isinstance(transaction, dict) or len(transaction) != 2:
        raise _malformed(transaction)
    committed = transaction.get("committed", transaction.get("success"))
    if not isinstance(committed, bool) or not isinstance(transaction.get("events"), list):
        raise _malformed(transaction)
    return Done([*_json_accesses(transaction["events"])], committed)


def _malformed(part: Any) -> HistoryError:
    return HistoryError(
        f"a transaction of dbcop is like {_EXAMPLE}, without other fields, and this one has {part!r:.80}"
    )


def _json_accesses(events: Any) -> Iterator[list[Any]]:
    """The access of each event in one of the three forms that versions of dbcop write."""
    for event in events:
        if isinstance(event, dict) and len(event) != (4 if "write" in event else 1):
            raise _malformed(event)
        match event:
            case {"Read": {"variable": key, "version": value}} | ["r", key, value]:
                yield ["r", key, value]
            case {"Write": {"variable": key, "version": value}} | ["w", key, value]:
                yield ["w", key, value]
            case {"write": bool(is_write), "variable": key, "value": value, "success": bool(is_done)}:
                if is_done:
                    yield ["w", key, value] if is_write else ["r", key, value or None]
            case _:
                raise _malformed(event)
