"""Makes a file call return an error, where a real file system could return that one.

The call gets invalid arguments, so that the kernel refuses it, and its result is replaced when it returns.
Unlike skipping a call, that works in the same way on all processors.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence

from stormcellar.harness.hosts.agent.tracing.calls import OPENS, Step, open_file
from stormcellar.harness.hosts.agent.tracing.kernel import Processor, Registers

IO_ERROR, NO_SPACE, NO_DESCRIPTORS, SHORT_WRITE = "io-error", "no-space", "no-descriptors", "short-write"
NUMBERS = {IO_ERROR: errno.EIO, NO_SPACE: errno.ENOSPC, NO_DESCRIPTORS: errno.EMFILE}
ERRORS = (*NUMBERS, SHORT_WRITE)
BLOCK_BYTES = 4096


class Errors:
    """Only the files below `home` fail, because the others may not be on a disk."""

    def __init__(self, processor: Processor, registers: Registers, home: str) -> None:
        self._processor = processor
        self._registers = registers
        self._home = os.path.join(home, "")
        self.full_file = ""
        """A write is short because the disk is full, so the next one to the same file fails."""

    def possible(self, thread: int, call: str, arguments: Sequence[int], step: Step) -> tuple[str, ...]:
        if not step.path.startswith(self._home):
            return ()
        errors = [IO_ERROR]
        if call in OPENS:
            errors.append(NO_DESCRIPTORS)
        if step.kind == "create" or (step.kind == "write" and _grows(thread, call, arguments)):
            errors.append(NO_SPACE)
            if call in ("write", "pwrite") and _short_length(step.path, arguments[2]):
                errors.append(SHORT_WRITE)
        return tuple(errors)

    def begin(self, thread: int, error: str, step: Step) -> None:
        registers, positions = list(self._registers.read(thread)), self._processor.arguments
        if error == SHORT_WRITE:
            registers[positions[2]] = _short_length(step.path, registers[positions[2]])
            self.full_file = step.path
        else:
            registers[positions[0]] = registers[positions[1]] = -1
        self._registers.write(thread, registers)

    def finish(self, thread: int, error: str, arguments: Sequence[int]) -> None:
        """A program may rely on finding its `arguments` in their registers again."""
        registers = list(self._registers.read(thread))
        result = registers[self._processor.result] if error == SHORT_WRITE else -NUMBERS[error]
        for number, position in enumerate(self._processor.arguments):
            registers[position] = arguments[number]
        registers[self._processor.result] = result
        self._registers.write(thread, registers)


def _short_length(path: str, length: int) -> int:
    """How much of a write a full disk may still take, which is up to the end of a block. With other records
    before it, that end could be anywhere in a write, but not in one that begins a block, as a header does."""
    try:
        begins_block = os.path.getsize(path) % BLOCK_BYTES == 0
    except OSError:
        return 0
    return max(0, length - 1) // BLOCK_BYTES * BLOCK_BYTES if begins_block else length // 2


def _grows(thread: int, call: str, arguments: Sequence[int]) -> bool:
    """Whether a write certainly needs new space. Overwriting a file needs none."""
    if call in ("fallocate", "copy_file_range"):
        return call == "fallocate" and arguments[1] == 0
    try:
        opened = open_file(thread, arguments[0])
    except OSError:
        return False
    return bool(opened.flags & os.O_APPEND) or opened.start_of(call, arguments) >= opened.status.st_size
