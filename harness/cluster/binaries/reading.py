"""Makes the table of a binary."""

from __future__ import annotations

import posixpath
import re
import struct
from collections import Counter
from collections.abc import Sequence
from typing import Final

from elftools.common.exceptions import DWARFError, ELFError
from elftools.construct import ConstructError
from elftools.elf.elffile import ELFFile

from stormcellar.harness.cluster.binaries.disassembly import Disassembler
from stormcellar.harness.cluster.binaries.go import go_symbols, is_go
from stormcellar.harness.cluster.binaries.native import native_symbols
from stormcellar.harness.cluster.binaries.table import CodeTable, Function, Unsupported
from stormcellar.harness.hosts.agent.tracing.executables import Code

CODE_MIB_MAX: Final = 128
NAME_CHARS_MAX: Final = 100
_TEXT_RELOCATIONS: Final = 22


def read_table(path: str, name: str, code: Code) -> CodeTable:
    """`code` is that of the file at `path`, and `name` is the program's. Raises `Unsupported`."""
    if len(code.content) > CODE_MIB_MAX << 20:
        raise Unsupported(f"it has {len(code.content) >> 20} MiB of code, and we read at most {CODE_MIB_MAX}")
    try:
        with open(path, "rb") as file:
            return _table_of(ELFFile(file), name, code)
    except (OSError, ELFError, DWARFError, ConstructError, struct.error, LookupError, ValueError) as error:
        raise Unsupported(f"its file cannot be read ({error})") from None


def _table_of(elf: ELFFile, name: str, code: Code) -> CodeTable:
    dynamic = elf.get_section_by_name(".dynamic")
    if dynamic is not None and _TEXT_RELOCATIONS in dict(struct.iter_unpack("<QQ", dynamic.data())):
        raise Unsupported("its code is changed when it is loaded, so build it with -fPIC")
    symbols = go_symbols(elf, code) if is_go(elf) else native_symbols(elf)
    disassembler, functions, end = Disassembler(code, symbols), [], 0
    root = _common_folder([symbol.file for symbol in symbols.own])
    for symbol in symbols.own:
        if symbol.address >= end and (places := disassembler.places_in(symbol)):
            word = re.sub(r"[^A-Za-z0-9.:-]", "_", symbol.name)[
                :NAME_CHARS_MAX
            ]  # it becomes a part of `--faults`
            functions.append(
                Function(word, symbol.file.removeprefix(root), symbol.address, symbol.size, places)
            )
            end = symbol.address + symbol.size
    if not functions:
        raise Unsupported("its file lists no functions, as if it were packed")
    return CodeTable(name, tuple(functions), symbols.barriers, symbols.guesses_files)


def _common_folder(files: Sequence[str]) -> str:
    """The deepest folder that has most of these files, which is usually that of the build."""
    folders, distinct = Counter[str](), set(files)
    for path in distinct:
        while (path := posixpath.dirname(path)).strip("/"):
            folders[f"{path}/"] += 1
    return max(
        [folder for folder, count in folders.items() if count > 0.75 * len(distinct)], key=len, default=""
    )
