"""Reads the table with which Go's runtime prints its stacks, and which even a stripped binary keeps."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from elftools.elf.elffile import ELFFile

from stormcellar.harness.cluster.binaries.symbols import Symbol, Symbols, read_varint, text_at
from stormcellar.harness.cluster.binaries.table import Unsupported
from stormcellar.harness.hosts.agent.tracing.executables import Code

SECTIONS: Final = (".gopclntab", ".data.rel.ro.gopclntab", ".data.rel.ro")
MARKS: Final = (".gopclntab", ".go.buildinfo", ".note.go.buildid")
GO_1_2, GO_1_16 = 0xFB, 0xFA
"""The first bytes of the older layouts."""
_HEADER: Final = re.compile(rb"[\xfb\xfa\xf0\xf1]\xff\xff\xff\x00\x00\x01\x08")
_MAIN_PACKAGE: Final = re.compile(rb"path\t([\w./~-]+)\n(?:mod|dep|build)\t")
_STACK_CHECKS: Final = (b"\x49\x3b\x66\x10", b"\x4c\x8d\x64\x24", b"\x4c\x8d\xa4\x24")
"""Most functions begin with one of these instructions."""
FORGES: Final = ("github.com", "gitlab.com", "bitbucket.org", "codeberg.org")
BARRIERS: Final = ("stopTheWorldWithSema", "forEachP", "forEachPInternal", "suspendG", "scang")
UNREADABLE: Final = "its table of functions has a layout that we do not know"


class _Row(NamedTuple):
    """A function, with the offsets of its tables, and the number of its unit of compilation."""

    name: str
    address: int
    end: int
    files_at: int
    lines_at: int
    unit: int


def is_go(elf: ELFFile) -> bool:
    return any(map(elf.has_section, MARKS))


def go_symbols(elf: ELFFile, code: Code) -> Symbols:
    """Raises `Unsupported`."""
    table, owner = _LineTable(_table_in(elf)), _owner(elf)
    rows = table.rows(code)
    own = []
    for row in rows:
        if row.files_at and _is_own(row.name, owner) and (file := table.file_of(row)).endswith(".go"):
            own.append(
                Symbol(_short(row.name), file, row.address, row.end - row.address, table.lines_of(row))
            )
    barriers = tuple([row.address for row in rows if row.name.removeprefix("runtime.") in BARRIERS])
    if not barriers:
        raise Unsupported(UNREADABLE)
    return Symbols(own, {row.address: row.name for row in rows}, barriers)


def _table_in(elf: ELFFile) -> bytes:
    for section in filter(None, map(elf.get_section_by_name, SECTIONS)):
        data: bytes = section.data()
        if header := _HEADER.search(data):
            return data[header.start() :]
    raise Unsupported(UNREADABLE)


def _owner(elf: ELFFile) -> str:
    """The beginning of the paths of the server's own packages, such as `go.etcd.io`. It includes its makers'
    other modules, because their storage engine or their Raft often is one. It is empty if it is unknown."""
    for section in filter(None, map(elf.get_section_by_name, (".go.buildinfo", ".rodata"))):
        if found := _MAIN_PACKAGE.search(section.data()):
            parts = found[1].decode(errors="replace").split("/")
            owner = "/".join(parts[:2]) if parts[0] in FORGES else parts[0]
            return "" if owner == "command-line-arguments" else owner
    return ""


def _is_own(name: str, owner: str) -> bool:
    if name.startswith("main."):
        return True
    if owner:
        return name.startswith((f"{owner}/", f"{owner}.")) and "/vendor/" not in name
    return bool(re.match(r"[\w-]+(\.[\w-]+)+/", name))  # only the standard library has no domain


def _short(name: str) -> str:
    """Turns `example.com/db/server.(*stream).update` into `server.stream.update`."""
    return re.sub(r"\[.*\]|[(*)]", "", name).rpartition("/")[2]


class _LineTable:
    """The section `.gopclntab`, whose layout has changed in Go 1.16 and 1.18."""

    def __init__(self, data: bytes) -> None:
        self._data, self._layout = data, data[0]
        self._count, _, *words = struct.unpack_from("<8Q", data, 8)
        if self._layout == GO_1_2:
            words = [0, 0, self._word(16 + 16 * self._count + 8), 0, 0]
        elif self._layout != GO_1_16:
            del words[0]
        self._names, self._units, self._files, self._values, self._functions = words[:5]

    def rows(self, code: Code) -> list[_Row]:
        is_absolute = self._layout in (GO_1_2, GO_1_16)
        word = "Q" if is_absolute else "I"
        index = struct.unpack_from(f"<{2 * self._count + 1}{word}", self._data, self._functions or 16)
        starts, rows = index[::2], []
        base = 0 if is_absolute else _base_of(starts, code)
        for start, end, offset in zip(starts, starts[1:], index[1::2], strict=False):
            _, name, files, lines, unit = struct.unpack_from(
                f"<{word}I12xII4xI", self._data, self._functions + offset
            )
            rows.append(
                _Row(text_at(self._data, self._names + name), base + start, base + end, files, lines, unit)
            )
        return rows

    def file_of(self, row: _Row) -> str:
        _, _, number = next(self._ranges(row.files_at, row.address))
        if self._layout == GO_1_2:
            return text_at(self._data, self._word(self._files + 4 * number))
        return text_at(self._data, self._files + self._word(self._units + 4 * (row.unit + number)))

    def lines_of(self, row: _Row) -> Iterator[tuple[int, int]]:
        files = self._ranges(row.files_at, row.address)
        _, file_end, own_file = next(files)
        file = own_file
        for start, _, line in self._ranges(row.lines_at, row.address):
            while file_end <= start:
                _, file_end, file = next(files, (0, row.end + 1, -1))
            if file == own_file:
                yield start, line

    def _ranges(self, offset: int, address: int) -> Iterator[tuple[int, int, int]]:
        """Yields the start, the end and the value of each range of addresses in one table."""
        offset, value, first = self._values + offset, -1, address
        while self._data[offset] or address == first:
            change, offset = read_varint(self._data, offset)
            length, offset = read_varint(self._data, offset)
            value += ~(change >> 1) if change & 1 else change >> 1
            yield address, address + length, value
            address += length

    def _word(self, offset: int) -> int:
        return int.from_bytes(self._data[offset : offset + 4], "little")


def _base_of(starts: Sequence[int], code: Code) -> int:
    """The address from which the functions count. Not every linker writes it into the table, and a wrong one
    would put breakpoints into the middle of instructions, so it must fit the code itself."""
    sample = starts[:: max(1, len(starts) // 200)]
    for offset in range(-code.address % 16, len(code.content) - starts[-1] + 1, 16):
        if 2 * sum(code.content.startswith(_STACK_CHECKS, offset + start) for start in sample) > len(sample):
            return code.address + offset
    raise Unsupported(UNREADABLE)
