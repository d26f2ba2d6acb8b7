"""Finds the machine code in the file of a program, and in the memory of its processes."""

from __future__ import annotations

import os
import struct
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple

_ELF_64 = b"\x7fELF\x02\x01"
_LOADED, _EXECUTABLE, _ENTRY_POINT = 1, 1, 9


class Code(NamedTuple):
    """The largest executable segment of a program. Its addresses are those in the file, to which the kernel
    may add a random base. The `fingerprint` tells one build from another, on any machine."""

    fingerprint: str
    address: int
    entry_point: int
    content: bytes


def read_code(path: str) -> Code | None:
    """Returns None unless the file is a 64-bit ELF program. Raises OSError."""
    with open(path, "rb") as file:
        header = file.read(64)
        if not header.startswith(_ELF_64):
            return None
        entry_point, table_at, row_bytes, rows = struct.unpack_from("<24xQQ14xHH", header)
        file.seek(table_at)
        segments = []
        for _ in range(rows):
            kind, flags, offset, address, _, size = struct.unpack_from("<IIQQQQ", file.read(row_bytes))
            if kind == _LOADED and flags & _EXECUTABLE:
                segments.append((size, offset, address))
        if not segments:
            return None
        size, offset, address = max(segments)
        file.seek(offset)
        content = file.read(size)
        fingerprint = f"{os.fstat(file.fileno()).st_size}-{sha256(content).hexdigest()[:24]}"
    return Code(fingerprint, address, entry_point, content)


def file_size(fingerprint: str) -> int:
    return int(fingerprint.partition("-")[0])


def base_of(pid: int, code: Code) -> int:
    """The number that this process adds to the addresses of its program. Raises OSError."""
    with open(f"/proc/{pid}/auxv", "rb") as file:
        for key, value in struct.iter_unpack("QQ", file.read()):
            if key == _ENTRY_POINT:
                return int(value - code.entry_point)
    raise ProcessLookupError(pid)


def process_of(thread: int) -> int:
    """Raises OSError."""
    with open(f"/proc/{thread}/status", "rb") as file:
        return int(file.read().partition(b"\nTgid:")[2].split()[0])


def has_socket(pid: int) -> bool:
    """Tells a server from the shell that has started it. Raises OSError."""
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):
            if int(descriptor) > 2 and os.readlink(f"/proc/{pid}/fd/{descriptor}").startswith("socket:"):
                return True
    return False


def variables_of(pid: int) -> dict[str, str]:
    """Raises OSError."""
    with open(f"/proc/{pid}/environ", errors="replace") as file:
        return dict(entry.partition("=")[::2] for entry in file.read().split("\0"))
