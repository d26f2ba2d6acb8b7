"""One-shot breakpoints in the programs of a node, on x86-64.

A breakpoint replaces the first byte of an instruction by `int3`, in memory only. The first thread that gets
there removes it, so no thread ever has to be stepped over one, and code that has run once runs at full speed.
All processes of a program have the same breakpoints, or else each child of a server that forks would stop at
all of them again.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.executables import (
    Code,
    base_of,
    file_size,
    process_of,
    read_code,
)

_INT3 = 0xCC
_SINGLE_WRITES_MAX = 500
"""For more changes than this, it is faster to write all the code between them at once."""
CANNOT_WRITE = "the tracer may not change the memory of the server's process"


class Site(NamedTuple):
    """An address in the program with this fingerprint."""

    program: str
    address: int


class _Process(NamedTuple):
    code: Code
    base: int
    memory: int
    """Its open file in /proc, which never refers to another process or to a later program."""


class Breakpoints:
    """The breakpoints of one node. A site has one while it is watched, because its function has not run yet,
    or while it is planted for a hold."""

    def __init__(self, processor: kernel.Processor, registers: kernel.Registers) -> None:
        self._counter = processor.counter
        self._registers = registers
        self._watched: dict[str, set[int]] = {}
        self._planted: dict[str, set[int]] = {}
        self._reached: list[tuple[Site, float]] = []
        self._codes: dict[tuple[int, int, int], Code | None] = {}
        self._processes: dict[int, _Process] = {}
        self._owners: dict[int, int] = {}
        """The process of each thread."""

    def watch(self, program: str, entries: Iterable[int], threads: Iterable[int]) -> None:
        """Watches a program in the present `threads`, and in all later ones."""
        self._watched[program], self._planted[program] = set(entries), set()
        for thread in threads:
            if thread not in self._processes:
                self.on_exec(thread)

    def take_reached(self) -> list[tuple[Site, float]]:
        """The watched sites that have run since the last call, each with the time of that."""
        reached, self._reached = self._reached, []
        return reached

    def plant(self, sites: Collection[Site]) -> None:
        for program, planted in self._planted.items():
            addresses = {site.address for site in sites if site.program == program} - planted
            planted |= addresses
            self._write(program, addresses, self._processes.values())

    def remove(self, sites: Collection[Site]) -> None:
        for program, planted in self._planted.items():
            addresses = {site.address for site in sites if site.program == program} & planted
            planted -= addresses
            self._write(program, addresses, self._processes.values())

    def code_of(self, pid: int) -> Code | None:
        """Raises OSError."""
        path = f"/proc/{pid}/exe"
        status = os.stat(path)
        key = status.st_dev, status.st_ino, status.st_ctime_ns
        if key not in self._codes:
            self._codes[key] = read_code(path)
        return self._codes[key]

    def try_writing(self, pid: int, code: Code) -> None:
        """Raises OSError if this process cannot get breakpoints."""
        if pid not in self._processes:
            with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
                os.pwrite(memory.fileno(), code.content[:1], base_of(pid, code) + code.address)

    # Events ----------------------------------------------------------------------------------------

    def on_thread(self, thread: int) -> None:
        """Notes a thread, which may be new. If it is a forked process, it has its parent's breakpoints."""
        if not self._watched or thread in self._owners:
            return
        with suppress(OSError):
            self._owners[thread] = process_of(thread)
            sizes = map(file_size, self._watched)
            if self._owners[thread] != thread or os.stat(f"/proc/{thread}/exe").st_size not in sizes:
                return
            code = self.code_of(thread)
            if code is not None and code.fingerprint in self._watched:
                base = base_of(thread, code)
                self._processes[thread] = _Process(code, base, os.open(f"/proc/{thread}/mem", os.O_RDWR))

    def on_exec(self, pid: int) -> None:
        self.on_exit(pid)
        self.on_thread(pid)
        if (process := self._processes.get(pid)) is not None:
            program = process.code.fingerprint
            self._write(program, self._watched[program] | self._planted[program], [process])

    def on_exit(self, thread: int) -> None:
        self._owners.pop(thread, None)
        if thread in self._processes:
            os.close(self._processes.pop(thread).memory)

    def on_trap(self, thread: int) -> tuple[Site, bool] | None:
        """Handles a SIGTRAP. If it comes from one of our breakpoints, this removes that, and takes the thread
        back to its instruction. It then returns the site, and whether that was planted for a hold."""
        if not (self._watched and kernel.is_at_breakpoint(thread)):
            return None
        self.on_thread(thread)
        registers = list(self._registers.read(thread))
        if (process := self._processes.get(self._owners.get(thread, 0))) is None:
            _check_access(thread)
            return None
        registers[self._counter] -= 1
        code, address = process.code, registers[self._counter] - process.base
        if (
            not 0 <= address - code.address < len(code.content)
            or code.content[address - code.address] == _INT3
        ):
            return None
        site = Site(code.fingerprint, address)
        watched, planted = self._watched[site.program], self._planted[site.program]
        was_planted = address in planted
        if address in watched:
            self._reached.append((site, time.monotonic()))
        watched.discard(address)
        planted.discard(address)
        self._write(site.program, [address], self._processes.values())
        self._registers.write(thread, registers)
        return site, was_planted

    def _write(self, program: str, addresses: Collection[int], processes: Iterable[_Process]) -> None:
        """Brings these addresses up to date. The other bytes keep their values, so threads may run on."""
        processes = [process for process in processes if process.code.fingerprint == program]
        if not (addresses and processes):
            return
        pieces = self._pieces(processes[0].code, addresses)
        for process in processes:
            with suppress(OSError):  # it has just exited
                for address, content in pieces:
                    os.pwrite(process.memory, content, process.base + address)

    def _pieces(self, code: Code, addresses: Collection[int]) -> list[tuple[int, bytearray]]:
        watched, planted = self._watched[code.fingerprint], self._planted[code.fingerprint]
        if len(addresses) <= _SINGLE_WRITES_MAX:
            return [
                (
                    at,
                    bytearray([_INT3 if at in watched or at in planted else code.content[at - code.address]]),
                )
                for at in addresses
            ]
        first, last = min(addresses), max(addresses)
        content = bytearray(memoryview(code.content)[first - code.address : last + 1 - code.address])
        for address in (*watched, *planted):
            if first <= address <= last:
                content[address - first] = _INT3
        return [(first, content)]


def _check_access(thread: int) -> None:
    """A process that shuts out debuggers may have inherited our breakpoints. The tracer then gives up,
    because passing the signal on would look like a crash of the server."""
    try:
        os.close(os.open(f"/proc/{thread}/mem", os.O_RDWR))
    except (FileNotFoundError, ProcessLookupError):
        pass
    except OSError as error:
        kernel.is_at_breakpoint(thread)  # which raises if the thread was killed meanwhile
        sys.exit(f'{CANNOT_WRITE}: {error.strerror}; run as root, or set survives = {{"delay": False}}')
