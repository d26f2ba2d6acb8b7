"""One node as a child process, which reads and writes a message in each line."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.local.child_process import Program

_READ_BYTES: Final = 1 << 16


class MaelstromProcess(Program):
    """`on_line(node, line)` gets the lines of its standard output, and `on_end(process)` is called after the
    last one. Standard error goes to `log`.

    The node gets its first message alone, and the others when it has printed something: many programs cannot
    take messages from their peers while they still handle `init`."""

    def __init__(
        self,
        node: str,
        argv: Sequence[str],
        log: Path,
        on_line: Callable[[str, bytes], None],
        on_end: Callable[[MaelstromProcess], None],
    ) -> None:
        """Raises `ClusterError`."""
        super().__init__(node, argv, {}, None, log, pipes=True)
        self._on_line = on_line
        self._on_end = on_end
        self.unfinished = b""
        """Its output since the last newline."""
        self._queued: list[bytes] = []
        self._speaks = trio.Event()
        self._more = trio.Event()
        self._open = trio.CancelScope()
        assert self._popen.stdin is not None
        assert self._popen.stdout is not None
        self._stdin, self._stdout = (
            trio.lowlevel.FdStream(os.dup(pipe.fileno())) for pipe in (self._popen.stdin, self._popen.stdout)
        )
        super().close()  # of the originals, so that the node sees the end of its input when `_talk` ends
        # A system task, as it runs from one call (the start of a node) to another (its end).
        trio.lowlevel.spawn_system_task(self._talk)

    def write(self, line: bytes) -> None:
        """Queues a line for its standard input."""
        self._queued.append(line)
        self._more.set()

    def close(self) -> None:
        self._open.cancel()

    async def _talk(self) -> None:
        with self._open:
            async with self._stdin, self._stdout, trio.open_nursery() as nursery:
                nursery.start_soon(self._feed)
                await self._read()
                nursery.cancel_scope.cancel()
        self._on_end(self)

    async def _feed(self) -> None:
        try:
            await self._more.wait()
            await self._stdin.send_all(self._queued.pop(0))
            await self._speaks.wait()
            while True:
                lines, self._queued = self._queued, []
                await self._stdin.send_all(b"".join(lines))
                await self._more.wait()
                self._more = trio.Event()
        except trio.BrokenResourceError:
            pass  # it has ended, or closed its input

    async def _read(self) -> None:
        while data := await self._stdout.receive_some(_READ_BYTES):
            *lines, self.unfinished = (self.unfinished + data).split(b"\n")
            self._speaks.set()
            for line in lines:
                self._on_line(self.node, line)
