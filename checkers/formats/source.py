"""Bounded reading of history files, with line numbers for errors: plain or .gz files, UTF-8 or UTF-16, with
or without a byte-order mark, and the directories of runs."""

from __future__ import annotations

import codecs
import gzip
import io
import os
import re
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.limits import Room
from stormcellar.encoding import encoding_of

PIECE_BYTES: Final = 1 << 20
LINE_BYTES_MAX: Final = 4 << 20
"""Also the maximal size of an operation in EDN."""

UNPACKED_BYTES_MAX: Final = 16 << 20
UNPACKED_RATIO_MAX: Final = 100
"""A .gz file may unpack to the larger of `UNPACKED_BYTES_MAX` and this many times its size."""

TELLING_BYTES: Final = 64 << 20
"""The memory that the first operations take before that of the whole file is estimated."""
CHECK_FACTOR: Final = 1.2
"""The memory of a check, at least, relative to that of the operations."""
SPARE_BYTES: Final = 64 << 20
"""Reading ends when less memory than this is left."""

BINARY_BYTES_MAX: Final = 64 << 20
"""The size of a transaction in a binary file."""

STANDARD_INPUT: Final = "-"
IN_MEMORY: Final = "the given events"
_HISTORIES: Final = ("history.jsonl", "history.edn", "history.txt", "history.bincode", "jepsen.log", "latest")
_LINKS_MAX: Final = 4
_HEAD_BYTES: Final = 1 << 16
_JEPSEN_BINARY: Final = b"JEPSEN"

DBCOP: Final = "dbcop"
COBRA: Final = "cobra"
"""Binary formats."""
_DBCOP_HEADER: Final = re.compile(rb".{40}.{8}[^\0]{0,200}[\x10-\x40]\0{7}\d{4}-\d\d-\d\dT", re.DOTALL)
"""Five numbers, a text after its length, and the time of the beginning."""
_COBRA_LOG: Final = re.compile(rb"S.{8}[RWC]", re.DOTALL)
NEXT_LOG: Final = b"L"
"""Comes before each log of a directory of Cobra."""


class Source(NamedTuple):
    """An open history as UTF-8 bytes without a byte-order mark. `name` is for messages; `head` is the text of
    the first 64 KiB, which `file` also returns. `binary`: `DBCOP` or `COBRA`, if the bytes are no text."""

    name: str
    file: BinaryIO
    head: str
    binary: str = ""


def refusal(name: object, line: int, sentence: object) -> HistoryError:
    return HistoryError(f"{name}, line {line}: {sentence}")


def history_file(path: Path) -> Path:
    """The history in a directory of a run (ours or Jepsen's), or below its link `latest`; a file is returned
    as it is."""
    for _ in range(_LINKS_MAX):
        if not path.is_dir():
            return path
        names = (f"{name}{packed}" for name in _HISTORIES for packed in ("", ".gz"))
        found = next((path / name for name in names if (path / name).exists()), None)
        if found is None:
            break
        path = found
    raise HistoryError(f"{path}: this directory has none of {', '.join(_HISTORIES)}")


@contextmanager
def opened(path: Path | bytes, room: Room | None = None) -> Iterator[Source]:
    """Opens a file, the history in a directory, the standard input (`-`), or the content of a file. A file
    that needs more memory than `room` is refused while it is read."""
    if isinstance(path, bytes):
        yield _source(IN_MEMORY, io.BytesIO(path), None)
        return
    if str(path) == STANDARD_INPUT:
        with open(0, "rb", closefd=False) as file:
            yield _source("standard input", file, room)
        return
    if logs := _cobra_logs(path):
        pieces = chain.from_iterable((NEXT_LOG, log.read_bytes()) for log in logs)
        yield Source(str(path), io.BufferedReader(_Pieces(pieces), PIECE_BYTES), "", COBRA)
        return
    path = history_file(path)
    try:
        with path.open("rb") as file:
            yield _source(str(path), file, room)
    except OSError as error:
        raise HistoryError(f"{path}: {error.strerror or error}") from None


def _cobra_logs(path: Path) -> list[Path]:
    """The logs in a directory of Cobra; empty for another directory."""
    if not path.is_dir():
        return []
    found = []
    for log in sorted(path.glob("*.log")):
        with log.open("rb") as file:
            begin = file.read(10)
        if begin and not _COBRA_LOG.match(begin):
            return []
        found.append(log)
    return found


def exactly(source: Source, count: int) -> bytes:
    """The next bytes of a binary file; HistoryError if there are fewer."""
    data = source.file.read(count) if count <= BINARY_BYTES_MAX else b""
    if len(data) < count:
        raise HistoryError(f"{source.name}: this file is damaged or was cut off")
    return data


def lines(source: Source) -> Iterator[bytes]:
    """The lines with their newlines."""
    for number, line in enumerate(iter(partial(source.file.readline, LINE_BYTES_MAX), b""), 1):
        if len(line) == LINE_BYTES_MAX and not line.endswith(b"\n"):
            raise refusal(source.name, number, f"the line is longer than {LINE_BYTES_MAX >> 20} MiB")
        yield line


# Packed and encoded files -----------------------------------------------------------------------------


class _Pieces(io.RawIOBase):
    """A file that consists of `pieces`. `given` counts the bytes that were read."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._left = memoryview(b"")
        self.given = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        while not self._left:
            piece = next(self._pieces, None)
            if piece is None:
                return 0
            self._left = memoryview(piece)
        count = min(len(buffer), len(self._left))
        buffer[:count] = self._left[:count]
        self._left = self._left[count:]
        self.given += count
        return count


def _source(name: str, file: BinaryIO, room: Room | None) -> Source:
    packed = iter(lambda: file.read(PIECE_BYTES), b"")
    first, pieces = _begun(packed if room is None else _fitting(name, file, packed, room))
    if first.startswith(b"\x1f\x8b"):
        first, pieces = _begun(_unpacked(name, _Pieces(pieces)))
    if _DBCOP_HEADER.match(first):
        return Source(name, io.BufferedReader(_Pieces(pieces), PIECE_BYTES), "", DBCOP)
    encoding = encoding_of(first)
    if encoding != "utf-8-sig":
        first, pieces = _begun(_recoded(name, pieces, encoding))
    if first.startswith(codecs.BOM_UTF8):
        next(pieces)
        pieces = chain([first[len(codecs.BOM_UTF8) :]], pieces)
    text = _text(name, first.removeprefix(codecs.BOM_UTF8)[:_HEAD_BYTES])
    return Source(name, io.BufferedReader(_Pieces(pieces), PIECE_BYTES), text)


def _fitting(name: str, file: BinaryIO, pieces: Iterator[bytes], room: Room) -> Iterator[bytes]:
    """HistoryError as soon as the operations read so far show that a check needs more memory than is left."""
    there = room.left()
    if there < SPARE_BYTES:
        raise HistoryError(f"{name}: {room.source} leaves no memory for the check of a file")
    size = os.fstat(file.fileno()).st_size
    read = 0
    for piece in pieces:
        taken = there - room.left()
        needed = int(taken * max(1, size / max(read, 1)) * CHECK_FACTOR) if taken > TELLING_BYTES else 0
        if needed > there or there - taken < SPARE_BYTES:
            fits = int(read * there / (taken * CHECK_FACTOR))
            raise HistoryError(
                f"{name}: a check of this file needs {_size(max(needed, there))} of memory or more, and "
                f"{_size(there)} are there ({room.source}); about {_size(fits)} of the file would fit, so "
                "check a part of it, or use a machine with more memory"
            )
        read += len(piece)
        yield piece


def _size(count: int) -> str:
    return f"{count / 1e9:.1f} GB" if count >= 1e9 else f"{count // 10**6} MB"


def _begun(pieces: Iterator[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """The first piece, and all of them."""
    first = next(pieces, b"")
    return first, chain([first] if first else [], pieces)


def _unpacked(name: str, packed: _Pieces) -> Iterator[bytes]:
    size = 0
    try:
        with gzip.GzipFile(fileobj=io.BufferedReader(packed)) as file:
            while piece := file.read(PIECE_BYTES):
                size += len(piece)
                if size > max(UNPACKED_BYTES_MAX, UNPACKED_RATIO_MAX * packed.given):
                    raise HistoryError(
                        f"{name}: this file unpacks to more than {UNPACKED_BYTES_MAX >> 20} MiB and "
                        f"{UNPACKED_RATIO_MAX} times its size; unpack it first if it is a history"
                    )
                yield piece
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise HistoryError(f"{name}: this .gz file is damaged or was cut off ({error})") from None


def _recoded(name: str, pieces: Iterator[bytes], encoding: str) -> Iterator[bytes]:
    decode = codecs.getincrementaldecoder(encoding)().decode
    try:
        for piece in pieces:
            yield decode(piece).encode()
        yield decode(b"", final=True).encode()
    except UnicodeError:
        raise HistoryError(f"{name}: this begins as UTF-16 text, but goes on as something else") from None


def _text(name: str, data: bytes) -> str:
    if _COBRA_LOG.match(data):
        raise HistoryError(f"{name}: this is the log of one client of Cobra; check its directory")
    if data.startswith(_JEPSEN_BINARY):
        edn = Path(name).with_name("history.edn")
        beside = f"check {edn} instead" if edn.exists() else "check the history.edn of the same run instead"
        raise HistoryError(f"{name}: this is Jepsen's binary format; {beside}")
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        if len(data) == _HEAD_BYTES and error.start >= len(data) - 4:
            return data[: error.start].decode()
        what = "this is binary, not a recorded history" if b"\0" in data else "this is not UTF-8 text"
        raise refusal(name, data[: error.start].count(b"\n") + 1, what) from None
