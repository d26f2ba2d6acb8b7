"""Shifts the wall clock of a running Go program, which no preloaded library can reach.

Go reads the time with `clock_gettime` of the vDSO, a small library that the kernel maps into each process,
and keeps that function's address in a variable. We write a function of our own into the unused end of the
process' vDSO, and point the variable at it. The kernel gives the process a private copy of that page, so no
other process is affected, and the change ends with the process.

All of this goes through `/proc/PID/mem`, so the process needs no tracer and never stops. No instruction is
overwritten, because a thread might be in the middle of it. C code in the same program still calls the
original function, so the preloaded library does not shift its time twice.
"""

from __future__ import annotations

import mmap
import os
import re
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from stormcellar.harness.hosts.agent.linux import elf, proc

_MARK = b"\xff Go buildinf:"
"""Every program that Go's linker made contains this."""
_CODE = bytes.fromhex(
    "85ff 7406 ff25b6000000"  # if the clock is not CLOCK_REALTIME: jmp [original]
    "53 4883ec10 4889f3"  # push rbx; sub rsp, 16; mov rbx, rsi
    "ff15a8000000"  # call [original], for the wall clock
    "bf01000000 4889e6 ff159a000000"  # call [original], for CLOCK_MONOTONIC
    "4c69042400ca9a3b 4c03442408"  # r8 = that time in nanoseconds
    "0fb60d9e000000 6bc928 488d359c000000 4801ce"  # rsi = &lines[current]
    "4d89c1 4c2b4e10"  # r9 = r8 - since_ns
    "4c89c8 48f76e08 b940420f00 48f7f9"  # rax = r9 * rate_ppm / 1,000,000
    "480306 4889c7"  # rdi = rax + offset_ns
    "488b4e20 e310"  # if period_ns is 0, skip the next line
    "4c89c8 4899 48f7f9 a801 7504 48037e18"  # if r9 / period_ns is even: rdi += delta_ns
    "4885ff 7434"  # if rdi is 0, skip to the last line
    "488b0543000000 4c8900"  # *evidence = r8
    "48690300ca9a3b 48034308 4801f8"  # rax = the wall clock in nanoseconds + rdi
    "b900ca9a3b 4899 48f7f9 4885d2 7906 4801ca 48ffc8"  # rax, rdx = divmod(rax, 1,000,000,000)
    "488903 48895308"  # these are the result's seconds and nanoseconds
    "31c0 4883c410 5b c3"  # xor eax, eax; add rsp, 16; pop rbx; ret
)
"""Our `clock_gettime` for x86-64. It computes the same as `Line.at` in process_clock.py."""
_ORIGINAL, _EVIDENCE, _VARIABLE, _CURRENT, _FIRST_LINE = range(192, 232, 8)
"""The places of its data, counted from its start. The first three hold addresses."""
_WORD = struct.Struct("=Q")
_LINE = struct.Struct("=5q")
_LINES = 4
_ROOM_BYTES = _FIRST_LINE + _LINES * _LINE.size
_AT_ENTRY, _AT_SYSINFO_EHDR = 9, 33
_KNOWN: dict[tuple[int, int, int], bool] = {}
"""Whether each file is a Go program, because the search through a large one takes a while."""


class OutOfReach(Exception):
    """The clock of a Go program cannot be shifted. `reason` is a key of `BEYOND` in clock_evidence.py."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


def is_go(pid: int) -> bool:
    """Raises OSError if the process has exited."""
    status = os.stat(f"/proc/{pid}/exe")
    file = status.st_dev, status.st_ino, status.st_ctime_ns
    if file in _KNOWN:
        return _KNOWN[file]
    with _program(pid) as content:
        found = content.find(_MARK) >= 0
    if os.path.samestat(status, os.stat(f"/proc/{pid}/exe")):  # it may have executed another program
        _KNOWN[file] = found
    return found


@contextmanager
def opened(identity: proc.Identity) -> Iterator[GoClock]:
    """The clock of a Go program. Raises `OutOfReach`, or OSError if the process has exited."""
    try:
        memory = os.open(f"/proc/{identity.pid}/mem", os.O_RDWR | os.O_CLOEXEC)
    except PermissionError:
        raise OutOfReach("go-memory") from None
    try:
        if proc.identify(identity.pid) != identity:  # from here on, the file stays with this very process
            raise ProcessLookupError(identity.pid)
        yield GoClock(identity.pid, memory)
    finally:
        os.close(memory)


class GoClock:
    """Its methods raise the same errors as `opened`."""

    def __init__(self, pid: int, memory: int) -> None:
        self._pid = pid
        self._memory = memory
        with _program(pid) as content:
            if not elf.is_x86_64(content):
                raise OutOfReach("go-architecture")
        self._vdso = self._mapping("vdso")
        self._room = self._vdso.stop - _ROOM_BYTES

    @property
    def is_installed(self) -> bool:
        if self._read(self._room, len(_CODE)) != _CODE:
            return False
        return self._word(self._word(self._room + _VARIABLE)) == self._room

    @property
    def given_ns(self) -> int:
        """When the program last got a shifted time, on CLOCK_MONOTONIC. It is 0 if it never has."""
        return self._word(self._word(self._room + _EVIDENCE)) if self.is_installed else 0

    def check(self) -> tuple[int, list[int]]:
        """Finds out whether `install` could work, and changes nothing. Returns the address of the original
        function, and those of the variables that point at it."""
        image = self._read(self._vdso.start, len(self._vdso))
        function = elf.symbol(image, b"__vdso_clock_gettime")
        if function is None or max(each.end for each in elf.segments(image)) > len(image) - _ROOM_BYTES:
            raise OutOfReach("go-vdso")
        original = self._vdso.start + function
        has_started = proc.inspect_process(self._pid).threads > 1  # Go sets the variable before that
        variables = self._variables_with(original) if has_started else []
        if not variables:
            raise OutOfReach("go")
        return original, variables

    def install(self) -> None:
        """Makes the program call our function, which shifts nothing yet."""
        if self.is_installed:
            return
        original, variables = self.check()
        evidence = self._mapping("stack").stop - _WORD.size  # the kernel leaves this word unused
        addresses = b"".join(map(_WORD.pack, (original, evidence, variables[-1])))
        self._write(self._room, (_CODE.ljust(_ORIGINAL, b"\0") + addresses).ljust(_ROOM_BYTES, b"\0"))
        for variable in variables:
            self._write(variable, _WORD.pack(self._room))

    def shift(self, line: Sequence[int]) -> None:
        """Sets the `Line` of an installed clock. Its index is a single byte, which changes last."""
        following = (self._read(self._room + _CURRENT, 1)[0] + 1) % _LINES
        self._write(self._room + _FIRST_LINE + following * _LINE.size, _LINE.pack(*line))
        self._write(self._room + _CURRENT, bytes([following]))

    def _variables_with(self, value: int) -> list[int]:
        """The addresses of the program's own global variables that have this value. Most servers have no
        symbols, so we cannot go by a name."""
        vector = dict(struct.iter_unpack("=QQ", Path(f"/proc/{self._pid}/auxv").read_bytes()))
        if vector.get(_AT_SYSINFO_EHDR) != self._vdso.start:
            raise ProcessLookupError(self._pid)  # it has executed another program
        with _program(self._pid) as content:
            base = vector[_AT_ENTRY] - elf.entry(content)
            writable = [segment for segment in elf.segments(content) if segment.is_writable]
        found = []
        for segment in writable:
            data = self._read(base + segment.start, segment.end - segment.start)
            for match in re.finditer(re.escape(_WORD.pack(value)), data):
                found.append(base + segment.start + match.start())
        return [address for address in found if address % _WORD.size == 0]

    def _mapping(self, name: str) -> range:
        maps = Path(f"/proc/{self._pid}/maps").read_bytes()
        if not maps:
            raise ProcessLookupError(self._pid)
        found = re.search(rb"^(\w+)-(\w+) \S+ \w+ 00:00 0 +\[%b\]$" % name.encode(), maps, re.MULTILINE)
        if found is None:
            raise OutOfReach("go-vdso")
        return range(int(found[1], 16), int(found[2], 16))

    def _word(self, address: int) -> int:
        return int(_WORD.unpack(self._read(address, _WORD.size))[0])

    def _read(self, address: int, size: int) -> bytes:
        data = os.pread(self._memory, size, address)
        if len(data) < size:
            raise ProcessLookupError(self._pid)
        return data

    def _write(self, address: int, data: bytes) -> None:
        try:
            written = os.pwrite(self._memory, data, address)
        except OSError:  # as with the kernel's option proc_mem.force_override=never
            raise OutOfReach("go-memory") from None
        if written < len(data):
            raise ProcessLookupError(self._pid)


@contextmanager
def _program(pid: int) -> Iterator[mmap.mmap]:
    with open(f"/proc/{pid}/exe", "rb") as file:
        content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    with content:
        yield content
