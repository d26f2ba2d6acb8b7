"""Transactions of sessions as text, for the checkers Plume and AWDIT. They have no times.

A file has lines `r(KEY,VALUE,SESSION,TRANSACTION)`, or lines `r KEY VALUE` between lines of `-` and `=`, with
`#` for comments.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.source import Source, lines, refusal
from stormcellar.checkers.history import Op, Type

_NUMBER: Final = r"(\d{1,18})"
_NUMBERED: Final = re.compile(rf"([rw])\({_NUMBER},{_NUMBER},{_NUMBER},(-1|\d{{1,18}})\)")
_SEPARATED: Final = re.compile(rf"([rw])\s+{_NUMBER}\s+{_NUMBER}")
_COMMENT: Final = re.compile(r"(?:#|//|;).*")
_AROUND_MARK: Final = re.compile(r" ?([(),]) ?")
_ABORTED: Final = "-1"

Transaction = list[list[Any]]


class Done(NamedTuple):
    """A transaction, and whether it committed."""

    accesses: Transaction
    committed: bool


def is_sessions(text: str) -> bool:
    """Whether `text`, the beginning of a file, is one of these files. Comments may come first."""
    begin = next((line for line in map(_plain, text.split("\n")) if line.strip("=-")), "")
    return _access(begin) is not None


def read_sessions(source: Source, builder: Builder) -> None:
    """Reads lines `r(KEY,VALUE,SESSION,TRANSACTION)`, or lines `r KEY VALUE` with a line of - between
    transactions and of = between sessions. Transactions at the same place in their sessions overlap. In the
    first form keys begin as 0, which is read as nil if no transaction wrote it."""
    sessions: dict[str, dict[str, Transaction]] = {}
    session = transaction = 0
    beginnings: list[list[Any]] = []
    zeros: set[int] = set()
    for number, data in enumerate(lines(source), 1):
        line = data.decode(errors="replace").strip()
        match = _access(line) or _access(_plain(line))
        if match is None:
            if not line.strip("=") or not line.strip("-"):
                transaction += 1
                session += line.startswith("=")
            elif _plain(line):
                wanted = "`r KEY VALUE` or `r(KEY,VALUE,SESSION,TRANSACTION)`"
                raise refusal(source.name, number, f"a read or write is {wanted}, not {line[:60]!r}")
            continue
        if match.re is _NUMBERED:
            verb, key, value, in_session, in_transaction = match.groups()
        else:
            verb, key, value = match.groups()
            in_session, in_transaction = str(session), str(transaction)
        if in_transaction == _ABORTED:
            in_session = f"aborted-{number}"
        access: list[Any] = [verb, int(key), int(value)]
        sessions.setdefault(in_session, {}).setdefault(in_transaction, []).append(access)
        if access[2] == 0 and verb == "w":
            zeros.add(access[1])
        elif access[2] == 0 and match.re is _NUMBERED:
            beginnings.append(access)
    for access in beginnings:
        access[2] = 0 if access[1] in zeros else None
    done = [
        [Done(accesses, name != _ABORTED) for name, accesses in session.items()]
        for session in sessions.values()
    ]
    add_sessions(done, builder, [_process(name) for name in sessions])


def add_sessions(
    sessions: Sequence[Sequence[Done]], builder: Builder, processes: Sequence[int | str] = ()
) -> None:
    """Adds the transactions of all sessions; those at the same place overlap."""
    processes = processes or range(len(sessions))
    for overlapping in zip_longest(*sessions):
        begun = [(process, *done) for process, done in zip(processes, overlapping, strict=True) if done]
        for process, accesses, _ in begun:  # the files have no requests
            builder.add(Op(process=process, f="txn", value=accesses))
        for process, accesses, committed in begun:
            kind: Type = "ok" if committed else "fail"
            builder.add(Op(process=process, type=kind, f="txn", value=accesses))


def _access(line: str) -> re.Match[str] | None:
    return _NUMBERED.fullmatch(line) or _SEPARATED.fullmatch(line)


def _plain(line: str) -> str:
    """The line without a comment, and without spaces around parentheses and commas."""
    return _AROUND_MARK.sub(r"\1", " ".join(_COMMENT.sub("", line).split()))


def _process(session: str) -> int | str:
    return int(session) if session.isdecimal() else session
