"""Finds the machine code in the file of a program, and in the memory of its processes."""

from __future__ import annotations

import mmap
import os
import struct
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple

_ELF_64 = b"\x7fELF\x02\x01"
_LOADED, _EXECUTABLE, _ENTRY_POINT = 1, 1, 9
_SYMBOL_TABLES, _FUNCTION = (2, 11), 2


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
    return _entry_point_in_memory(pid) - code.entry_point


def address_in_file(pid: int, address: int) -> int:
    """Raises OSError."""
    with open(f"/proc/{pid}/exe", "rb") as file:
        return address - _entry_point_in_memory(pid) + int.from_bytes(file.read(32)[24:], "little")


def _entry_point_in_memory(pid: int) -> int:
    with open(f"/proc/{pid}/auxv", "rb") as file:
        content = file.read()
    for key, value in struct.iter_unpack("QQ", content[: len(content) // 16 * 16]):
        if key == _ENTRY_POINT:
            return int(value)
    raise ProcessLookupError(pid)


def function_at(path: str, address: int) -> str:
    """The symbol with this address. Empty if the program is stripped of it, or if it is in a library."""
    try:
        with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
            return _symbol_at(data, address) if data[:6] == _ELF_64 else ""
    except (OSError, ValueError, IndexError, struct.error):
        return ""


def _symbol_at(data: mmap.mmap, address: int) -> str:
    table_at, row_bytes, rows = struct.unpack_from("<40xQ10xHH", data)
    sections = [struct.unpack_from("<4xI16xQQI", data, table_at + row * row_bytes) for row in range(rows)]
    for kind, offset, size, names in sections:
        symbols = data[offset : offset + size] if kind in _SYMBOL_TABLES else b""
        for name, flags, start, length in struct.iter_unpack("<IB3xQQ", symbols):
            if flags & 0xF == _FUNCTION and start <= address < start + length:
                name_at = sections[names][1] + name
                return data[name_at : data.find(b"\0", name_at)].decode(errors="replace")
    return ""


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
