"""The node's side of one process in which scripts run."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from subprocess import PIPE

import trio

from stormcellar.store.resp.errors import unavailable
from stormcellar.store.resp.scripts import worker
from stormcellar.store.resp.scripts.worker import REQUEST, RESPONSE


class Child:
    """It `owes_response` from `send` until `response` has returned."""

    def __init__(self, process: trio.Process) -> None:
        assert process.stdin is not None
        assert process.stdio is not None
        self._process = process
        self._input = process.stdin.fileno()  # type: ignore[attr-defined]
        self._pipes = process.stdio
        self._unsent = memoryview(b"")
        self._received = bytearray()
        self.owes_response = False

    @classmethod
    async def start(cls) -> Child:
        words = [sys.executable, "-P", worker.__file__]
        try:
            return cls(await trio.lowlevel.open_process(words, stdin=PIPE, stdout=PIPE))
        except OSError as error:
            raise unavailable(f"the process for scripts does not start: {error.strerror}") from None

    @property
    def status(self) -> int | None:
        """None while the process runs."""
        return self._process.poll()

    @property
    def ran_out_of_time(self) -> bool:
        return sys.platform != "win32" and self.status == -signal.SIGPROF

    def send(self, run: int, cpu_s: float, message: bytes) -> None:
        self._unsent = memoryview(REQUEST.pack(run, cpu_s, len(message)) + message)
        self.owes_response = True

    async def response(self) -> bytes | None:
        """None if the process has exited. After a cancellation, another call continues where this one was."""
        with suppress(BrokenPipeError):
            while self._unsent:
                try:
                    self._unsent = self._unsent[os.write(self._input, self._unsent) :]
                except BlockingIOError:
                    await trio.lowlevel.wait_writable(self._input)
        received = self._received
        async for data in self._pipes:
            received += data
            if len(received) == RESPONSE.size + int.from_bytes(received[: RESPONSE.size]):
                self._unsent, self._received, self.owes_response = memoryview(b""), bytearray(), False
                return bytes(received[RESPONSE.size :])
        await self.close()
        return None

    async def close(self) -> None:
        self._process.kill()
        with trio.CancelScope(shield=True):
            await self._process.wait()
            await self._pipes.aclose()
        self.owes_response = False
