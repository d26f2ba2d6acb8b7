"""History files: JSON lines, Jepsen's EDN and Jepsen's text log, detected by content.

A file that is not a history raises `HistoryError` with file and line. Files are read in pieces, and each
event is validated against the previous ones when it is read, so memory is bounded.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.event_order import in_order
from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.calls import CALL, read_calls
from stormcellar.checkers.formats.cobra import read_cobra
from stormcellar.checkers.formats.dbcop import is_dbcop, read_dbcop
from stormcellar.checkers.formats.independent import independence
from stormcellar.checkers.formats.jepsen import read_edn_history
from stormcellar.checkers.formats.jepsen import to_edn as _edn_line
from stormcellar.checkers.formats.jsonl import encode_line, read_json_objects, read_jsonl, write_jsonl
from stormcellar.checkers.formats.log import is_log, read_log
from stormcellar.checkers.formats.sessions import is_sessions, read_sessions
from stormcellar.checkers.formats.source import COBRA, IN_MEMORY, Source, opened, refusal
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.limits import Room
from stormcellar.checkers.models import FailedCas

__all__ = [
    "Format",
    "Origin",
    "Recording",
    "detect_format",
    "encode_line",
    "independence",
    "load_history",
    "name_of",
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
        answers; our own format marks each operation."""
        return "observe" if self is Format.LOG else "mismatch" if self is Format.JSONL else "ignore"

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


Origin = Path | str | bytes
"""Where a history is read from: a path, or the content of a file."""


def name_of(origin: Origin) -> str:
    """The name of a history in messages."""
    return IN_MEMORY if isinstance(origin, bytes) else str(origin)


class Recording(NamedTuple):
    """A history, and how its file was read. `independent`: the reason why values were taken for pairs of a
    key and a value, if `load_history` had to find that out. `sorted_by`: the field by which the events had to
    be sorted. `skipped`: the number of objects between them that were no operations."""

    history: list[Op]
    form: Format
    independent: str | None
    sorted_by: str = ""
    skipped: int = 0


def detect_format(path: Path) -> Format:
    """The format of the file, by its first characters; HistoryError if it is unknown."""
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
        return Format.CALLS if CALL.match(content) else Format.JSONL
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
) -> Recording:
    """Reads a file, the history in the directory of a run, or the standard input (`-`). The arguments are
    those of `read_history`, and `room`, the memory that there is for the check."""
    builder = Builder(independent)
    with opened(Path(path) if isinstance(path, str) else path, room) as source, _without_garbage_collector():
        begin = source.head.strip() if allow_torn_tail else None
        if begin == "":
            return Recording([], form or Format.JSONL, None)
        if form is None:
            form = Format.JSONL if begin == "{" else _format_of(source)
        if form is Format.JSONL and not allow_torn_tail and not _JSON_LINE.match(source.head):
            read_json_objects(source, builder)
        elif form is Format.JSONL:
            read_jsonl(source, builder, allow_torn_tail, notice)
        elif form is Format.EDN:
            read_edn_history(source, builder)
        elif form is Format.CALLS:
            read_calls(source, builder)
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
    builder.finish()
    try:
        history, sorted_by = in_order(builder.history)
    except HistoryError as error:
        raise HistoryError(f"{source.name}: {error}") from None
    return Recording(history, form, builder.reason, sorted_by, builder.notes)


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
