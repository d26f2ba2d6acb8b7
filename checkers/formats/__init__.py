"""History files: JSON lines, Jepsen's EDN and Jepsen's text log, detected by content.

Read `jsonl.py` first, which has our own format.

A file that is not a history raises `HistoryError` with file and line. Files are read in pieces, and each
event is validated against the previous ones when it is read, so memory is bounded.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.event_order import in_order
from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.call_fields import CallFields, Shape
from stormcellar.checkers.formats.calls import (
    OPERATIONS,
    WATCH,
    add_calls,
    client_of,
    clients_in,
    files_of,
    is_calls,
    recorded_calls,
)
from stormcellar.checkers.formats.cobra import read_cobra
from stormcellar.checkers.formats.cut_off import in_order_from_earlier, without_blank_starts
from stormcellar.checkers.formats.dbcop import is_dbcop, read_dbcop
from stormcellar.checkers.formats.fields import OF_EVENTS, USUAL_VALUES, demand_roles, plain
from stormcellar.checkers.formats.independent import independence
from stormcellar.checkers.formats.jepsen import read_edn_history
from stormcellar.checkers.formats.jepsen import to_edn as _edn_line
from stormcellar.checkers.formats.jsonl import encode_line, read_json_objects, read_jsonl, write_jsonl
from stormcellar.checkers.formats.log import is_log, read_log
from stormcellar.checkers.formats.sessions import is_sessions, read_sessions
from stormcellar.checkers.formats.source import COBRA, IN_MEMORY, Source, opened, refusal
from stormcellar.checkers.history import NEMESIS, HistoryError, Op
from stormcellar.checkers.limits import Room
from stormcellar.checkers.models import FailedCas
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

__all__ = [
    "Format",
    "LoadedHistory",
    "Origin",
    "detect_format",
    "encode_line",
    "independence",
    "load_history",
    "name_of",
    "origins_of",
    "read_history",
    "to_edn",
    "write_jsonl",
]


class Format(Enum):
    """The file formats of `read_history`."""

    JSONL = "jsonl"
    EDN = "edn"
    LOG = "jepsen-log"
    CALLS = "porcupine"
    SESSIONS = "plume"
    DBCOP = "dbcop"
    COBRA = "cobra"

    @property
    def failed_cas(self) -> FailedCas:
        """The meaning of a failed cas in this format: Jepsen's text logs come from stores with definite
        answers; our own format and Porcupine's calls mark each operation."""
        if self is Format.LOG:
            return "observe"
        return "mismatch" if self in (Format.JSONL, Format.CALLS) else "ignore"

    @property
    def has_times(self) -> bool:
        """Whether the order of the events in such a file shows which operation came before another."""
        return self not in (Format.SESSIONS, Format.DBCOP, Format.COBRA)


_BEFORE_CONTENT: Final = re.compile(r"(?:\s|,|;[^\n]*(?:\n|$))*")
_JSON: Final = re.compile(r"(?:\[\s*)?\{\s*[\"}]")
_JSON_LINE: Final = re.compile(r"\s*\{(?:.*\}\s*$|[^\n]*\Z)", re.MULTILINE)
_EDN: Final = re.compile(r"[\[(]\s*(?!\w)|\{\s*:|#[_:a-zA-Z]")

_NO_OPERATION: Final = (
    "nothing in this file is an operation; each has a process, a type and an f, as in "
    '{"process": 0, "type": "invoke", "f": "read"}'
)


Origin = Path | str | bytes | tuple[Path, ...]
"""Where a history is read from: a path, the content of a file, or the directories of etcd's clients."""


def name_of(origin: Origin) -> str:
    """The name of a history in messages."""
    if isinstance(origin, tuple):
        return str(origin[0].with_name("client-*") / OPERATIONS)
    return IN_MEMORY if isinstance(origin, bytes) else str(origin)


def origins_of(files: Iterable[str]) -> list[Origin]:
    """The histories in these files. Clients of the same report of etcd form one history, because each alone
    does not show whether it missed a write of the others."""
    groups: dict[Path | int, list[tuple[str, Path | None]]] = {}
    for number, file in enumerate(files):
        client = client_of(Path(file))
        groups.setdefault(number if client is None else client.parent, []).append((file, client))
    return [
        tuple(dict.fromkeys(client for _, client in group if client)) if group[1:] else group[0][0]
        for group in groups.values()
    ]


class LoadedHistory(NamedTuple):
    """A history, and how its file was read. `independent`: the reason why values were taken for pairs of a
    key and a value, if `load_history` had to find that out. `sorted_by`: the field by which the events had to
    be sorted. `skipped`: the number of objects between them that were no operations. `unused`: the fields
    that were not read. `remarks`: other things that were not. `has_all_clients`: it is a whole report of
    etcd. Without `has_invocations`, the file had only completions. `begun_earlier`: the number of
    operations whose invocations came before the first line."""

    history: list[Op]
    form: Format
    independent: str | None
    sorted_by: str = ""
    skipped: int = 0
    unused: tuple[str, ...] = ()
    remarks: tuple[str, ...] = ()
    has_all_clients: bool = False
    has_invocations: bool = True
    begun_earlier: int = 0

    @property
    def has_times(self) -> bool:
        """Whether the order of the events shows which operation came before another."""
        return self.form.has_times and self.has_invocations


def detect_format(path: Path) -> Format:
    """The format of the file, by its first characters; HistoryError if it is unknown."""
    if clients_in(path):
        return Format.CALLS
    with opened(path) as source:
        return _format_of(source)


def _format_of(source: Source) -> Format:
    text = source.head
    if source.binary == COBRA:
        return Format.COBRA
    if is_dbcop(source):
        return Format.DBCOP
    begin = _BEFORE_CONTENT.match(text)
    content = text[begin.end() if begin is not None else 0 :]
    line = text.count("\n", 0, len(text) - len(content)) + 1
    if _JSON.match(content):
        return Format.CALLS if is_calls(content) else Format.JSONL
    if is_sessions(text):
        return Format.SESSIONS
    if _EDN.match(content):
        return Format.EDN
    if is_log(text):
        return Format.LOG
    if not content:
        raise refusal(source.name, line, "there is no operation in this file")
    if "\0" in text:
        raise refusal(source.name, line, "this is binary, not a recorded history")
    raise refusal(
        source.name, line, f"neither JSON lines, nor EDN, nor a Jepsen log begins with {content[:40]!r}"
    )


def load_history(
    path: Origin,
    *,
    form: Format | None = None,
    independent: bool | None = None,
    allow_torn_tail: bool = False,
    notice: Callable[[str], None] | None = None,
    room: Room | None = None,
    fields: Mapping[str, str] = {},
    shape: Shape = "merged",
    takes_completions: bool = False,
) -> LoadedHistory:
    """Reads a file, the history in the directory of a run, or the standard input (`-`). The arguments are
    those of `read_history`, and `room`, the memory that there is for the check. `fields` maps the names of
    fields as `--field` does, and `shape` says what becomes of Porcupine's records. With `takes_completions`,
    a file without invocations is read, too, and so is an excerpt. The caller must then respect `has_times`
    and `begun_earlier`."""
    builder = Builder(independent, fields, takes_completions)
    path = Path(path) if isinstance(path, str) else path
    if isinstance(path, Path) and path.is_dir():
        path = tuple(clients_in(path) or filter(None, [client_of(path)])) or path
    if isinstance(path, tuple):
        return _load_clients(path, form, builder, CallFields(fields, shape), room)
    remarks = []
    with opened(path, room) as source, _without_garbage_collector():
        begin = source.head.strip() if allow_torn_tail else None
        if begin == "":
            return LoadedHistory([], form or Format.JSONL, None)
        if form is None:
            form = Format.JSONL if begin == "{" else _format_of(source)
        if form in (Format.JSONL, Format.EDN):
            demand_roles(fields, OF_EVENTS)
        elif fields and form is not Format.CALLS:
            raise HistoryError(f"{source.name}: the format {form.value} has no named fields for --field")
        if form is Format.JSONL and not allow_torn_tail and not _JSON_LINE.match(source.head):
            read_json_objects(source, builder)
        elif form is Format.JSONL:
            read_jsonl(source, builder, allow_torn_tail, notice)
        elif form is Format.EDN:
            read_edn_history(source, builder)
        elif form is Format.CALLS:
            of_calls = CallFields(fields, shape)
            add_calls(recorded_calls(source, of_calls), builder)
            builder.fields.unused |= of_calls.unused
            client = client_of(path) if isinstance(path, Path) else None
            remarks += [] if client is None else _left_out([client])
        elif form is Format.SESSIONS:
            read_sessions(source, builder)
        elif form is Format.DBCOP:
            read_dbcop(source, builder)
        elif form is Format.COBRA:
            read_cobra(source, builder)
        else:
            read_log(source, builder)
        if builder.notes and not builder.history:
            raise HistoryError(f"{source.name}: {_NO_OPERATION}")
    return _recording(source.name, builder, form, remarks)


def _load_clients(
    clients: Sequence[Path], form: Format | None, builder: Builder, fields: CallFields, room: Room | None
) -> LoadedHistory:
    """Reads the clients of a report of etcd as one history."""
    report = clients[0].parent
    if form not in (None, Format.CALLS):
        raise HistoryError(f"{report}: a report of etcd has the format {Format.CALLS.value}")
    calls = []
    with _without_garbage_collector():
        for file in files_of(clients, OPERATIONS):
            with opened(file, room) as source:
                calls += list(recorded_calls(source, fields))
        if not calls:
            raise HistoryError(f"{report}: no client has a call in its {OPERATIONS}")
        add_calls(calls, builder)
    builder.fields.unused |= fields.unused
    left_out = _left_out(clients)
    watches = [f"the events in {WATCH} are not judged"] * bool(files_of(clients, WATCH))
    recording = _recording(str(report), builder, Format.CALLS, [*left_out, *watches])
    return recording._replace(has_all_clients=not left_out)


def _left_out(clients: Sequence[Path]) -> list[str]:
    """A remark if the report of these clients of etcd has others, too."""
    report = clients[0].parent
    others = files_of([client for client in clients_in(report) if client not in clients], OPERATIONS)
    return [f"other clients' calls were left out; check {report} to judge all together"] * bool(others)


def _recording(name: str, builder: Builder, form: Format, remarks: list[str]) -> LoadedHistory:
    unused = tuple(sorted(builder.fields.unused))
    values = [field for field in unused if plain(field) in USUAL_VALUES]
    if values and all(op.value is None for op in builder.history if op.process != NEMESIS):
        raise HistoryError(
            f"{name}: no operation has a value, but some have the unknown field {values[0]}; use --field "
            f"{values[0]}=value if that is the value, and --field {values[0]}=ignore if not"
        )
    if builder.has_odd_times:
        remarks = [
            *remarks,
            "times that are not numbers were not read, so only the order of the lines counts",
        ]
    has_invocations = builder.has_invocations is not False
    if not has_invocations:
        remarks = [*remarks, "the file has no invocations, so only the order within each process counts"]
    early = builder.begun_earlier
    if early:
        builder.history, early = without_blank_starts(builder.history, early)
    builder.finish()
    try:
        history, sorted_by = (
            in_order_from_earlier(builder.history, early) if early else in_order(builder.history)
        )
    except HistoryError as error:
        raise HistoryError(f"{name}: {error}") from None
    return LoadedHistory(
        history,
        form,
        builder.reason,
        sorted_by,
        builder.notes,
        unused,
        tuple(remarks),
        has_invocations=has_invocations,
        begun_earlier=len(builder.begun_earlier),
    )


@contextmanager
def _without_garbage_collector() -> Iterator[None]:
    """It would search the growing history again and again, where nothing is garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def read_history(
    path: Path | str,
    *,
    form: Format | None = None,
    independent: bool | None = None,
    allow_torn_tail: bool = False,
    notice: Callable[[str], None] | None = None,
) -> list[Op]:
    """The events of a recorded history, validated by `Pairing`. They are in file order or, if that
    contradicts their index or time, sorted (`in_order`).

    `form`: the format; None: detect it. `independent`: values are tuples of jepsen.independent, and [k v]
    becomes the key str(k) and the value v; None: decide by their shape (`independence`). `allow_torn_tail`:
    for the history of a killed run; a last JSONL line without a newline is dropped (reported to `notice`),
    and an empty file is an empty history."""
    return load_history(
        path, form=form, independent=independent, allow_torn_tail=allow_torn_tail, notice=notice
    ).history


def to_edn(history: Iterable[Op]) -> str:
    """The history as EDN for Jepsen's tools, one map a line."""
    return "".join(_edn_line(op) + "\n" for op in history)
