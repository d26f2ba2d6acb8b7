"""Reads the functions of a program in C, C++ or Rust.

A stripped binary still has the table for unwinding its stacks, which says where each function begins and
ends. Only the exported ones then have names, and the others are named after their addresses.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from elftools.elf.elffile import ELFFile

from stormcellar.harness.cluster.binaries.dwarf_lines import SourceLines
from stormcellar.harness.cluster.binaries.mangling import readable
from stormcellar.harness.cluster.binaries.symbols import Symbol, Symbols, text_at
from stormcellar.harness.cluster.binaries.table import Unsupported

RUNTIMES: Final = {
    "Py_BytesMain": "Python",
    "Py_Main": "Python",
    "JLI_Launch": "a JVM",
    "enif_alloc": "Erlang's virtual machine",
    "_ZN4node5StartEiPPc": "Node.js",
    "ruby_run_node": "Ruby",
    "perl_run": "Perl",
    "zend_execute": "PHP",
}
"""The programs that only run the server's code, by a symbol that each imports or exports."""
_LIBRARY_NAMES: Final = re.compile(r"__|_start$|(std|core|alloc|addr2line|gimli|rustc_demangle)::")
_LIBRARY_FILES: Final = re.compile(
    r"^/usr/include/|/include/c\+\+/|^/rust(c|/deps)/|^library/(std|core|alloc|panic_\w+)/|/registry/src/"
)
_FUNCTION, _FILE, _LOCAL = 2, 4, 0
_USUAL_ENCODINGS: Final = b"\x01\x1b\x03\x3b"
_STUB: Final = re.compile(rb"(?:\xf3\x0f\x1e\xfa)?\xf2?\xff\x25(....)", re.DOTALL)
"""A jump through a slot of the global offset table."""


class _Entry(NamedTuple):
    """A row of a symbol table. Only a local symbol has a `file`."""

    name: str
    is_function: bool
    address: int
    size: int
    file: str


def native_symbols(elf: ELFFile) -> Symbols:
    """Raises `Unsupported`."""
    dynamic = list(_entries(elf, ".dynsym"))
    if runtime := next((RUNTIMES[entry.name] for entry in dynamic if entry.name in RUNTIMES), ""):
        raise Unsupported(f"it is {runtime}, and only servers in Go, C, C++ or Rust can be delayed")
    named = {
        each.address: each for each in (*dynamic, *_entries(elf, ".symtab")) if each.is_function and each.size
    }
    stubs = _imports(elf, dynamic)
    entries = sorted((_unwound(elf) | named).values(), key=lambda entry: entry.address)
    lines, own, callees = SourceLines(elf), [], {}
    for entry in entries:
        name = callees[entry.address] = readable(entry.name)
        file, rows = lines.of_function(entry.address, entry.size)
        if not (".cold" in entry.name or _LIBRARY_NAMES.match(name) or _LIBRARY_FILES.search(file)):
            own.append(Symbol(name, file, entry.address, entry.size, rows))
    local = [entry for entry in entries if entry.file]
    guesses_files = bool(local) and 2 * sum(bool(symbol.file) for symbol in own) < len(own)
    if guesses_files:
        own = [symbol._replace(file=symbol.file or _nearest_file(local, symbol.address)) for symbol in own]
    return Symbols(own, {**callees, **stubs}, guesses_files=guesses_files)


def _entries(elf: ELFFile, name: str) -> Iterator[_Entry]:
    if (section := elf.get_section_by_name(name)) is None:
        return
    strings, file = elf.get_section(section["sh_link"]).data(), ""
    for name_at, info, _, _, address, size in struct.iter_unpack("<IBBHQQ", section.data()):
        binding, kind = divmod(info, 16)
        if kind == _FILE:
            file = text_at(strings, name_at)
        yield _Entry(
            text_at(strings, name_at), kind == _FUNCTION, address, size, file if binding == _LOCAL else ""
        )


def _unwound(elf: ELFFile) -> dict[int, _Entry]:
    """The functions in the index of `.eh_frame`, by address."""
    index, frames, text = map(elf.get_section_by_name, (".eh_frame_hdr", ".eh_frame", ".text"))
    if index is None or frames is None or text is None or not index.data().startswith(_USUAL_ENCODINGS):
        return {}
    rows, records, entries = index.data(), frames.data(), {}
    (count,) = struct.unpack_from("<I", rows, 8)
    for start, record in struct.iter_unpack("<ii", rows[12 : 12 + 8 * count]):
        address = index["sh_addr"] + start
        (size,) = struct.unpack_from("<I", records, index["sh_addr"] + record - frames["sh_addr"] + 12)
        if size and text["sh_addr"] <= address <= text["sh_addr"] + text["sh_size"] - size:
            entries[address] = _Entry(hex(address), True, address, size, "")
    return entries


def _imports(elf: ELFFile, dynamic: Sequence[_Entry]) -> Mapping[int, str]:
    """The functions of shared libraries, by the addresses of their slots and their stubs."""
    names = {}
    for section in filter(None, map(elf.get_section_by_name, (".rela.plt", ".rela.dyn"))):
        for slot, _, number, _ in struct.iter_unpack("<QIIq", section.data()):
            if number:
                names[slot] = dynamic[number].name
    for section in filter(None, map(elf.get_section_by_name, (".plt", ".plt.sec", ".plt.got"))):
        for stub in _STUB.finditer(section.data()):
            slot = section["sh_addr"] + stub.end() + int.from_bytes(stub[1], "little", signed=True)
            names[section["sh_addr"] + stub.start()] = names.get(slot, "")
    return names


def _nearest_file(local: Sequence[_Entry], address: int) -> str:
    """A linker keeps the functions of a file together, so a global one is usually in its neighbour's."""
    position = bisect_left(local, address, key=lambda entry: entry.address)
    return min(
        local[max(0, position - 1) : position + 1], key=lambda entry: abs(entry.address - address)
    ).file
