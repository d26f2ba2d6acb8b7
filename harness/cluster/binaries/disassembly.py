"""Finds the places in a function at which holding a thread is most likely to show a race."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

import capstone  # type: ignore[import-untyped]

from stormcellar.harness.cluster.binaries.symbols import Symbol, Symbols
from stormcellar.harness.cluster.binaries.table import CodePlace
from stormcellar.harness.hosts.agent.tracing.executables import Code

_UNLOCK: Final = re.compile(r"unlock(?!ed)|lock_?release", re.IGNORECASE)
"""A name only decides which places are tried most, so a wrong guess costs nothing but time."""
_BOOKKEEPING: Final = re.compile(r"(runtime\.|gcWriteBarrier)(?!chan|closechan|select|newproc|map)|__")
"""The calls that a compiler adds by itself."""
_SLOT: Final = re.compile(r"qword ptr \[rip \+ (0x\w+)\]")
_DEAD_ENDS: Final = frozenset(
    {"ret", "repz ret", "bnd ret", "jmp", "bnd jmp", "notrack jmp", "ud2", "hlt", "int3"}
)
_INT3: Final = 0xCC

Instruction = tuple[int, int, str, str]
"""The address, the length, the mnemonic and the operands."""


class Disassembler:
    def __init__(self, code: Code, symbols: Symbols) -> None:
        self._code = code
        self._capstone = capstone.Cs(capstone.CS_ARCH_X86, capstone.CS_MODE_64)
        self._callees = callees = symbols.callees
        self._unlocks = {address for address, name in callees.items() if _UNLOCK.search(name)}
        self._bookkeeping = {address for address, name in callees.items() if _BOOKKEEPING.match(name)}

    def places_in(self, symbol: Symbol) -> tuple[CodePlace, ...]:
        """Empty if the function cannot get a breakpoint. A place behind an unlock has that unlock's line."""
        offset = symbol.address - self._code.address
        content = self._code.content[max(0, offset) : offset + symbol.size]
        if offset < 0 or not content or content[0] == _INT3:
            return ()
        found = self._addresses(list(self._capstone.disasm_lite(content, symbol.address)))
        lines, places = list(symbol.lines), []
        starts = [start for start, _ in lines]
        for address, follows_unlock in sorted(found.items()):
            if 0 < address - symbol.address < len(content) and content[address - symbol.address] != _INT3:
                row = bisect_right(starts, address - 1 if follows_unlock else address)
                places.append(CodePlace(address, lines[row - 1][1] if row else 0, follows_unlock))
        return CodePlace(symbol.address, lines[0][1] if lines else 0, False), *places

    def _addresses(self, instructions: Sequence[Instruction]) -> dict[int, bool]:
        """Says for each whether it follows an unlock. Assembly may have data between its instructions, which
        a breakpoint would corrupt. So only those bytes count as code that a jump leads to, or that call a
        known function."""
        targets = {_target(each) for each in instructions if each[2].startswith("j")}
        found: dict[int, bool] = {}
        is_code = True
        for position, instruction in enumerate(instructions):
            address, length, mnemonic, _ = instruction
            is_code = is_code or address in targets
            if mnemonic == "call":
                callee = _target(instruction)
                is_code = is_code or callee in self._callees
                if callee in self._unlocks:
                    found[address + length] = True
                elif is_code and callee not in self._bookkeeping:
                    found.setdefault(address, False)
            elif mnemonic in _DEAD_ENDS:
                is_code = False
            elif is_code and mnemonic in ("xchg", "lock xadd") and _releases(instructions, position):
                found[address + length] = True
        return found


def _target(instruction: Instruction) -> int | None:
    """The address of a call or a jump, or else of the slot that it goes through."""
    address, length, _, operands = instruction
    if operands.startswith("0x"):
        return int(operands, 16)
    slot = _SLOT.fullmatch(operands)
    return address + length + int(slot[1], 16) if slot else None


def _releases(instructions: Sequence[Instruction], position: int) -> bool:
    """Go and Rust inline their unlocks, as an atomic store or an atomic addition of a negative number."""
    _, _, mnemonic, operands = instructions[position]
    if mnemonic == "xchg":
        return "[" in operands
    return any(
        re.search(r", 0x[c-f]\w{7}$", each[3]) for each in instructions[max(0, position - 3) : position]
    )
