"""The text format of `kv dump`, which docs/store/README.md describes: JSON lines. The first names the format,
the buckets and a bound of the revisions. The last one counts the keys, so that a file that was cut off is
noticed."""

from __future__ import annotations

import codecs
import gzip
import io
import os
import time
import zlib
from collections.abc import Iterable, Iterator
from typing import IO, Any, Final, Literal, NamedTuple

from msgspec import DecodeError, Struct, ValidationError, convert
from msgspec.json import Decoder, Encoder
from msgspec.structs import asdict, replace

from stormcellar.encoding import encoding_of
from stormcellar.errors import InvalidInput
from stormcellar.json_text import json_text
from stormcellar.store.cli.given_value import STDIN
from stormcellar.store.client.jsonform import Json, parse_json, read_json, read_of
from stormcellar.store.core.messages import Bucket, Found, Natural, ReadResponse

FORMAT: Final = "stormcellar-dump"
VERSION: Final = 2
"""Version 1 has no `revision` and `time_ms` in its first line."""
REVISION_MAX: Final = (1 << 63) - 1
LINE_MAX: Final = 16 << 20
"""The longest line: 2 MiB of control characters, each as an escape of 6 characters, and the rest."""


class DumpError(InvalidInput):
    """The file cannot be loaded. The message names the line."""


class DumpedKey(NamedTuple):
    """A key with its content at one level, `LEVEL` or `MERGED`; `line`: its number in the file, and `size`
    its length."""

    line: int
    size: int
    key: str
    level: str
    content: ReadResponse


class _TextEntry(Struct, forbid_unknown_fields=True, gc=False):
    """The most common line, which is decoded much faster with its type."""

    key: str
    level: Literal["linearizable", "quorum"]
    value: str


_decode_text_entry: Final = Decoder(_TextEntry).decode
_encode: Final = Encoder().encode


# Writing -------------------------------------------------------------------------------------------------


def first_line(buckets: Iterable[Bucket], revision_bound: int = 0) -> bytes:
    """`revision_bound` is as in `Located`."""
    now_ms = time.time_ns() // 1_000_000
    bound = {"revision": max(revision_bound, 1_000 * now_ms), "time_ms": now_ms}
    return _line({"format": FORMAT, "version": VERSION, **bound, "buckets": [*map(asdict, buckets)]})


def entry_line(key: str, level: str, content: ReadResponse) -> bytes:
    document: dict[str, Json] = {"key": key, "level": level} | read_json(content)
    document.pop("context", None)
    if isinstance(content, Found) and content.expires_ms:
        document["expires_ms"] = content.expires_ms
    return _line(document)


def last_line(keys: int) -> bytes:
    return _line({"end": True, "keys": keys})


def _line(document: Json) -> bytes:
    """Few lines can contain anything that `json_text` escapes, and its search for that is slow."""
    line = _encode(document)
    if not line.isascii() or b"\x7f" in line or b"::" in line or b"##[" in line:
        line = json_text(document).encode()
    return line + b"\n"


# Reading -------------------------------------------------------------------------------------------------


class DumpFile:
    """An open dump, plain or packed by gzip, in UTF-8 or UTF-16, with any line ends. Iterate once over its
    entries. Raises `DumpError`."""

    def __init__(self, path: str) -> None:
        self._name = "standard input" if path == STDIN else path
        self._line, self._size = 1, 0
        try:
            file = open(0 if path == STDIN else path, "rb", closefd=path != STDIN)  # noqa: SIM115
            self._descriptor = file.fileno()
            self._file_bytes = os.fstat(self._descriptor).st_size if file.seekable() else 0
            self._file = _text(file)
        except OSError as error:
            raise DumpError(f"{self._name} cannot be read: {error.strerror or error}") from None
        except (EOFError, zlib.error) as error:
            raise self._refusal(error) from None
        self._line = 0
        match first := self._next():
            case {"format": "stormcellar-dump", "version": int(version), "buckets": [*buckets]}:
                if not 1 <= version <= VERSION:
                    raise self._refusal(
                        f"version {version} of the format is not known here, only 1 to {VERSION}"
                    )
                self._revision, self._time_ms = (0, 0) if version == 1 else self._bound(first)
                self.buckets = [self._bucket(bucket) for bucket in buckets]
            case _:
                raise self._refusal("this is no file of 'kv dump'")

    def close(self) -> None:
        self._file.close()

    def share_read(self) -> float | None:
        """None for a pipe, whose length is not known."""
        return os.lseek(self._descriptor, 0, os.SEEK_CUR) / self._file_bytes if self._file_bytes else None

    def revision_bound(self) -> int:
        """A number above all revisions that the dumped cluster has given out until now, even after the dump.

        Revisions grow by less than one in a microsecond, so the time in microseconds is such a number. The
        first line keeps the bound from falling if this machine's clock is behind an earlier one."""
        now_us = time.time_ns() // 1_000
        return max(now_us, self._revision + max(now_us - 1_000 * self._time_ms, 0))

    def __iter__(self) -> Iterator[DumpedKey]:
        count = 0
        while (document := self._next()) is not None:
            match document:
                case _TextEntry():
                    content = Found(0, document.value.encode())
                    yield DumpedKey(self._line, self._size, document.key, document.level, content)
                    count += 1
                case {"key": str(key), "level": "linearizable" | "quorum" as level}:
                    yield DumpedKey(self._line, self._size, key, level, self._content(document))
                    count += 1
                case {"end": True, "keys": int(keys)}:
                    if keys != count:
                        raise self._refusal(f"this line counts {keys} keys, and {count} came before it")
                    if self._next() is not None:
                        raise self._refusal("the file goes on after its last line")
                    return
                case _:
                    raise self._refusal("this is neither a key nor the last line of a dump")
        raise self._refusal("the file was cut off here")

    def _next(self) -> Json:
        """The document on the next line that is not empty; None at the end."""
        while True:
            self._line += 1
            try:
                line = self._file.readline(LINE_MAX)
                if not line:
                    return None
                self._size = len(line)
                if not line.isspace():
                    return _document(line)
            except (OSError, EOFError, zlib.error, ValueError) as error:
                raise self._refusal(error) from None

    def _content(self, document: Json) -> ReadResponse:
        try:
            content = read_of(document)
            if isinstance(content, Found):
                return replace(content, expires_ms=convert(document.get("expires_ms", 0), Natural))
        except ValueError as error:
            raise self._refusal(error) from None
        return content

    def _bound(self, first: Json) -> tuple[int, int]:
        match first:
            case {"revision": int(revision), "time_ms": int(time_ms)} if min(revision, time_ms) >= 0:
                if revision > REVISION_MAX:
                    raise self._refusal(f'"revision" is above {REVISION_MAX}, which no cluster can reach')
                return revision, time_ms
        raise self._refusal('"revision" and "time_ms" must be whole numbers that are not negative')

    def _bucket(self, document: Json) -> Bucket:
        try:
            return convert([document.get(field) for field in Bucket.__struct_fields__], Bucket)
        except (AttributeError, ValidationError) as error:
            raise self._refusal(f"a bucket is {document}: {error}") from None

    def _refusal(self, why: object) -> DumpError:
        return DumpError(f"{self._name}, line {self._line}: {why}")


def _document(line: bytes) -> Json:
    """Raises `ValueError`."""
    try:
        return _decode_text_entry(line)
    except (DecodeError, ValueError):
        return parse_json(line)


def _text(raw: io.BufferedReader) -> IO[Any]:
    """The lines of the file, as text or as bytes in UTF-8 without a mark."""
    file: Any = gzip.GzipFile(fileobj=raw) if raw.peek(2).startswith(b"\x1f\x8b") else raw
    encoding = encoding_of(file.peek(4))
    if encoding != "utf-8-sig":
        return io.TextIOWrapper(file, encoding, newline="\n")
    if file.peek(3).startswith(codecs.BOM_UTF8):
        file.read(3)
    lines: IO[bytes] = file
    return lines
