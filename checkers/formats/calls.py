"""Porcupine's records, each with an operation's call and return, and the reports of etcd's robustness tests,
which have a file of such records for each client."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.call_fields import CallFields
from stormcellar.checkers.formats.jsonl import objects
from stormcellar.checkers.formats.source import Source, refusal
from stormcellar.checkers.history import HistoryError, Op

OPERATIONS: Final = "operations.json"
WATCH: Final = "watch.json"
"""The files in the directory of one of etcd's clients."""

_FIRST: Final = re.compile(r"(?:\[\s*)?\{\s*\"(?:ClientI[dD]|Input|Call|Output|Return|Metadata)\"\s*:")
_NAME: Final = re.compile(r"\"(input|call|process)\"\s*:", re.IGNORECASE)
_CLIENT: Final = re.compile(r"client-\d+")

Recorded = tuple[Op, Op | None]
"""An invocation and its completion."""


def is_calls(text: str) -> bool:
    """Whether `text`, the beginning of a JSON file, has Porcupine's records."""
    return bool(_FIRST.match(text)) or {name.lower() for name in _NAME.findall(text)} == {"input", "call"}


def clients_in(report: Path) -> list[Path]:
    """The directories of the clients in a report of etcd; empty for any other path."""
    return sorted(path for path in report.glob("client-*") if _CLIENT.fullmatch(path.name) and path.is_dir())


def client_of(path: Path) -> Path | None:
    """The directory of the client in a report of etcd that `path` is, or whose file it is."""
    directory = path.parent if path.name in (OPERATIONS, WATCH) else path
    return directory if _CLIENT.fullmatch(directory.name) and path.exists() else None


def recorded_calls(source: Source, fields: CallFields) -> Iterator[Recorded]:
    for line, form in objects(source):
        try:
            yield fields.events(form)
        except HistoryError as error:
            raise refusal(source.name, line, error) from None


def add_calls(calls: Iterable[Recorded], builder: Builder) -> None:
    """Orders the events by time; of two at one time, the call comes first, so that they overlap."""
    events: list[tuple[int, bool, int, Op]] = []
    for call, (invoke, completion) in enumerate(calls, 1):
        events.append((invoke.time, False, call, invoke))
        if completion is not None:
            events.append((completion.time, True, call, completion))
    events.sort(key=lambda event: event[:3])
    processes: dict[int, int | str] = {}
    busy: set[int | str] = set()
    for _, is_return, call, op in events:
        if is_return:
            process = processes.pop(call)
            busy.remove(process)
        else:
            process = processes[call] = op.process if op.process not in busy else f"{op.process}/{call}"
            busy.add(process)
        builder.add(replace(op, process=process))


def files_of(clients: Sequence[Path], name: str) -> list[Path]:
    """The files with that name that the clients have."""
    return [client / name for client in clients if (client / name).exists()]
