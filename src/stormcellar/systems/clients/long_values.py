"""Keeps long values from filling the history of a run."""

import re
from collections.abc import Mapping
from zlib import crc32

SHOWN_BYTES = 80
_NUMBER = re.compile(rb"-?[0-9.]{1,40}")


def abridged(value: bytes) -> str:
    """The value for a dump. The end of a long one is replaced by its length and checksum."""
    text = value[:SHOWN_BYTES].decode("latin-1")
    return text if len(value) <= SHOWN_BYTES else f"{text}... ({len(value)} bytes, CRC {crc32(value):08x})"


def row_text(row: Mapping[str, bytes | None]) -> str:
    """A row for a dump, such as `k1=7, s1='x', v1=NULL`. It begins with the key of our tables."""
    columns = sorted(row, key=lambda column: (column != "k1", column))
    return ", ".join([f"{column}={_literal(row[column])}" for column in columns])


def _literal(value: bytes | None) -> str:
    if value is None:
        return "NULL"
    if _NUMBER.fullmatch(value):
        return value.decode()
    return "'" + abridged(value).replace("'", "''") + "'"
