"""Tells whether a preloaded library would see the system calls of a program."""

from __future__ import annotations

import mmap
import os
import stat
import struct
from pathlib import Path
from typing import Final

ELF_64: Final = b"\x7fELF\x02\x01"
PT_INTERP: Final = 3
GO_MARK: Final = b"\xff Go buildinf:"


def why_uncontrollable(program: Path) -> str:
    """Completes the sentence "The program ..." if the library would not see its system calls."""
    with program.open("rb") as file:
        if (head := file.read(len(ELF_64))) != ELF_64:
            return "is built for another kind of processor" if head.startswith(ELF_64[:4]) else ""
        status = program.stat()
        if (status.st_mode & stat.S_ISUID and status.st_uid != os.getuid()) or (
            status.st_mode & stat.S_ISGID and status.st_gid != os.getgid()
        ):
            return "runs with the rights of another user, and so ignores LD_PRELOAD"
        with mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
            first, size, count = struct.unpack_from("<Q14xHH", data, 32)
            if PT_INTERP not in [struct.unpack_from("<I", data, first + i * size)[0] for i in range(count)]:
                return "is linked statically and calls the kernel directly"
            return "is written in Go and calls the kernel directly" if data.find(GO_MARK) >= 0 else ""
