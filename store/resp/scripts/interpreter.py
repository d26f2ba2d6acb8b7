"""The node's side of the process in which scripts run. The first script starts that process, and so does the
first one after it has ended."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from io import BytesIO
from itertools import count
from subprocess import PIPE
from typing import Final, cast

import trio

from stormcellar.store.resp.backend import Conflict
from stormcellar.store.resp.errors import CommandError, unavailable
from stormcellar.store.resp.scripts import worker
from stormcellar.store.resp.scripts.worker import CPU_S, REQUEST, RESPONSE
from stormcellar.store.resp.wire import Reply, decode, encode

SILENCE_S: Final = 20.0
"""After this long without a response, the process counts as stopped, and is replaced."""


@dataclass
class Run:
    """One execution of a script. It begins no step after the `deadline`."""

    number: int
    deadline: float
    process: trio.Process | None = None


class Interpreter:
    def __init__(self) -> None:
        self._process: trio.Process | None = None
        self._turn = trio.Lock()
        self._numbers = count(1)
        self._ended: list[int] = []
        """The runs that the process may still remember."""

    @contextmanager
    def run(self, deadline: float) -> Iterator[Run]:
        run = Run(next(self._numbers), deadline)
        try:
            yield run
        finally:
            if run.process is not None:
                self._ended.append(run.number)

    async def step(self, run: Run, given: Reply) -> tuple[bytes, Reply]:
        """Continues a script until its next output, whose kinds `sandbox.lua` lists. Raises `CommandError` if
        the process ends meanwhile, and `Conflict` if another script has ended it since the last step."""
        with trio.move_on_at(run.deadline) as waiting:
            await self._turn.acquire()
        if waiting.cancelled_caught:
            raise unavailable("timed out, because the nodes are slow or scripts compute for too long")
        try:
            if self._process is not None and self._process.poll() is not None:
                await self.close()
            if run.process is None:
                run.process = self._process = self._process or await _start()
            if run.process is not self._process:
                raise Conflict("the process for scripts has restarted")
            output = await self._exchange(run.process, run.number, encode(given, 2))
        finally:
            self._turn.release()
        kind, *value = cast("list[Reply]", decode(BytesIO(output)))
        return cast(bytes, kind), value[0] if value else None

    async def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()
                await _pipes(process).aclose()

    async def _exchange(self, process: trio.Process, number: int, message: bytes) -> bytes:
        ended, self._ended = b"".join([REQUEST.pack(run, 0) for run in self._ended]), []
        received = bytearray()
        with trio.move_on_after(SILENCE_S) as waiting, suppress(trio.BrokenResourceError):
            await _pipes(process).send_all(ended + REQUEST.pack(number, len(message)) + message)
            async for data in _pipes(process):
                received += data
                if len(received) == RESPONSE.size + int.from_bytes(received[: RESPONSE.size]):
                    return bytes(received[RESPONSE.size :])
            await process.wait()
        await self.close()
        if waiting.cancelled_caught:
            raise unavailable(f"the process for scripts has not responded for {SILENCE_S:g} s")
        if sys.platform != "win32" and process.returncode == -signal.SIGPROF:
            raise CommandError(f"ERR a script may compute for at most {CPU_S:g} s")
        raise CommandError(f"ERR the process for scripts has exited with the status {process.returncode}")


def _pipes(process: trio.Process) -> trio.abc.Stream:
    assert process.stdio is not None
    return process.stdio


async def _start() -> trio.Process:
    try:
        return await trio.lowlevel.open_process(
            [sys.executable, "-P", worker.__file__], stdin=PIPE, stdout=PIPE
        )
    except OSError as error:
        raise unavailable(f"the process for scripts does not start: {error.strerror}") from None
