"""The source lines of a native binary, from its section `.debug_line` (DWARF 5, section 6.2).

pyelftools reads the headers. The programs behind them are run here, because it makes several objects for each
of their millions of instructions.
"""

from __future__ import annotations

import posixpath
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from io import BytesIO
from typing import Any, NamedTuple

from elftools.dwarf.structs import DWARFStructs
from elftools.elf.elffile import ELFFile

from stormcellar.harness.cluster.binaries.symbols import read_varint, text_at

_EXTENDED, _COPY, _ADVANCE_ADDRESS, _ADVANCE_LINE, _SET_FILE, _ADD_CONSTANT, _ADD_FIXED = 0, 1, 2, 3, 4, 8, 9
_END_SEQUENCE, _SET_ADDRESS = 1, 2


class _Sequence(NamedTuple):
    """The rows of one stretch of code, as columns. `files` are positions in `paths`."""

    addresses: array[int]
    files: array[int]
    lines: array[int]
    paths: list[str]
    end: int


class SourceLines:
    """It knows nothing if the binary has no debug information."""

    def __init__(self, elf: ELFFile) -> None:
        data, self._strings = _content(elf, ".debug_line"), _content(elf, ".debug_line_str")
        self._sequences: list[_Sequence] = []
        stream, offset = BytesIO(data), 0
        layout = DWARFStructs(little_endian=True, dwarf_format=32, address_size=8).Dwarf_lineprog_header
        while offset < len(data) and data[offset : offset + 4] != b"\xff" * 4:  # which would be 64-bit DWARF
            stream.seek(offset)
            header = layout.parse_stream(stream)
            start = offset + (12 if header.version >= 5 else 10) + header.header_length
            offset += 4 + header.unit_length
            self._sequences += _run(data[start:offset], header, self._paths(header))
        self._sequences.sort(key=lambda sequence: sequence.addresses[0])

    def of_function(self, address: int, size: int) -> tuple[str, Iterator[tuple[int, int]]]:
        """The file and the lines for a `Symbol`."""
        position = bisect_right(self._sequences, address, key=lambda sequence: sequence.addresses[0])
        if not position or address >= self._sequences[position - 1].end:
            return "", iter(())
        addresses, files, lines, paths, _ = self._sequences[position - 1]
        rows = range(bisect_left(addresses, address), bisect_left(addresses, address + size))
        path = paths[files[rows[0]]] if rows else ""
        return path, (
            (addresses[row], lines[row]) for row in rows if paths[files[row]] == path and lines[row]
        )

    def _paths(self, header: Any) -> list[str]:
        """They are relative to the directory of the build, if they are in it."""
        if header.version >= 5:
            folders = ["", *[self._text(each.DW_LNCT_path) for each in header.directories[1:]]]
            files = [(each.DW_LNCT_directory_index, each.DW_LNCT_path) for each in header.file_names]
        else:
            folders = ["", *map(self._text, header.include_directory)]
            files = [(0, b""), *[(each.dir_index, each.name) for each in header.file_entry]]
        return [
            posixpath.normpath(posixpath.join(folders[folder], self._text(name))) for folder, name in files
        ]

    def _text(self, value: bytes | int) -> str:
        return text_at(self._strings, value) if isinstance(value, int) else value.decode(errors="replace")


def _content(elf: ELFFile, name: str) -> bytes:
    section = elf.get_section_by_name(name)
    return b"" if section is None else bytes(section.data())


def _run(program: bytes, header: Any, paths: list[str]) -> Iterator[_Sequence]:
    """Leaves out the code that the linker has discarded, which has the address 0."""
    offset = 0
    while offset < len(program):
        sequence, offset = _next_sequence(program, offset, header, paths)
        if sequence.addresses and sequence.addresses[0]:
            yield sequence


def _next_sequence(program: bytes, offset: int, header: Any, paths: list[str]) -> tuple[_Sequence, int]:
    first_special, line_base, line_range = header.opcode_base, header.line_base, header.line_range
    operands = [0, *header.standard_opcode_lengths]
    addresses, files, lines = array("q"), array("q"), array("q")
    address, file, line, end = 0, 1, 1, len(program)
    while offset < end:
        opcode, offset = program[offset], offset + 1
        if opcode >= first_special or opcode == _COPY:
            if opcode != _COPY:
                address += (opcode - first_special) // line_range
                line += (opcode - first_special) % line_range + line_base
            addresses.append(address)
            files.append(file)
            lines.append(line)
        elif opcode == _EXTENDED:
            length, start = read_varint(program, offset)
            offset = start + length
            if program[start] == _END_SEQUENCE:
                break
            if program[start] == _SET_ADDRESS:
                address = max(0, int.from_bytes(program[start + 1 : offset], "little", signed=True))
        elif opcode == _ADD_CONSTANT:
            address += (255 - first_special) // line_range
        elif opcode == _ADD_FIXED:
            address, offset = address + int.from_bytes(program[offset : offset + 2], "little"), offset + 2
        elif operands[opcode]:  # no standard opcode has more than one
            start = offset
            operand, offset = read_varint(program, start)
            if opcode == _ADVANCE_ADDRESS:
                address += operand
            elif opcode == _SET_FILE:
                file = operand
            elif opcode == _ADVANCE_LINE:
                is_negative = program[offset - 1] & 0x40
                line += operand - (1 << 7 * (offset - start)) if is_negative else operand
    return _Sequence(addresses, files, lines, paths, address), offset
