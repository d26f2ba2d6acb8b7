"""Turns the journal's JSON into the text that the programs have written.

Journald splits a line after 48 KB, and mixes the lines of several programs. Nothing in such a piece shows
that it belongs to a client's statement, so the pieces are joined again.

This file runs on the hosts by itself, so it only uses the standard library. Its argument is the number of
bytes to print, from the end of the log.
"""

from __future__ import annotations

import json
import sys
from collections import deque
from collections.abc import Iterable

ENTRY_BYTES_MAX = 1 << 20


def text_of(journal: Iterable[bytes], bytes_max: int) -> bytes:
    """The last whole entries that fit. A line that begins with a tab belongs to the entry before it."""
    entries: deque[bytearray] = deque()
    latest: dict[str, bytearray] = {}
    unfinished: set[str] = set()
    size = 0
    for record in map(json.loads, journal):
        stream, message = str(record.get("_STREAM_ID", "")), _bytes_of(record.get("MESSAGE"))
        if stream in unfinished or (stream in latest and message.startswith(b"\t")):
            entry = latest[stream]
            addition = message if stream in unfinished else b"\n" + message
            if len(entry) < ENTRY_BYTES_MAX:
                entry += addition
                size += len(addition)
        else:
            entries.append(bytearray(message))
            size += len(message) + 1
            if stream:
                latest[stream] = entries[-1]
        if stream and record.get("_LINE_BREAK") == "line-max":
            unfinished.add(stream)
        else:
            unfinished.discard(stream)
        while size > bytes_max and entries:
            size -= len(entries.popleft()) + 1
    return b"".join([entry + b"\n" for entry in entries])


def _bytes_of(message: object) -> bytes:
    """The journal has a list of numbers for a text that is not printable, and a list of values for a field
    that was given twice."""
    if isinstance(message, str):
        return message.encode(errors="replace")
    if not isinstance(message, list):
        return b""
    if all(isinstance(item, int) for item in message):
        return bytes(message)
    return b" ".join(map(_bytes_of, message))


if __name__ == "__main__":
    sys.stdout.buffer.write(text_of(sys.stdin.buffer, int(sys.argv[1])))
