"""The thread that serves all fakes of a run.

A fake that raises an exception is a bug in the test, so it fails the run. The reason is left in a file beside
the nodes' logs, because in the simulator the fakes and the cluster are in different processes.
"""

from __future__ import annotations

import asyncio
import threading
import traceback
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.client_exceptions import described
from stormcellar.harness.definitions.fakes.description import Fake, RunningFake
from stormcellar.harness.definitions.fakes.handlers import Handler
from stormcellar.harness.definitions.fakes.http_server import SpeaksTls, serve_http

THREADS_MAX: Final = 64
START_S: Final = 120.0
STOP_S: Final = 2.0
ENDING: Final = ".failure.txt"


class FakeServers:
    """Serves each fake at its address in `listen`. `logs` is the directory of the nodes' logs."""

    def __init__(
        self,
        fakes: Mapping[str, Fake],
        running: Mapping[str, RunningFake],
        listen: Mapping[str, tuple[str, int]],
        logs: Path,
        is_simulated: bool,
    ) -> None:
        self._fakes, self._running, self._listen = fakes, running, listen
        self._logs = logs
        self._is_simulated = is_simulated
        self._started: Future[tuple[asyncio.AbstractEventLoop, asyncio.Event]] = Future()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), name="fakes", daemon=True)

    def start(self) -> None:
        """Blocks until all fakes accept connections. Raises `ClusterError`."""
        self._thread.start()
        try:
            self._started.result(START_S)
        except TimeoutError:
            raise ClusterError(f"the fakes have not started after {START_S:g} s") from None

    def stop(self) -> None:
        """Abandons the handlers that do not return soon."""
        if self._started.done() and self._started.exception() is None:
            loop, stopped = self._started.result()
            loop.call_soon_threadsafe(stopped.set)
            self._thread.join(STOP_S)

    async def _serve(self) -> None:
        loop, stopped = asyncio.get_running_loop(), asyncio.Event()
        loop.set_default_executor(ThreadPoolExecutor(THREADS_MAX, "fake"))
        with ExitStack() as servers:
            for name in self._fakes:
                try:
                    servers.callback((await self._server(name)).close)
                except Exception as error:
                    self._started.set_exception(ClusterError(f"the fake {name} cannot start: {error}"))
                    return
            self._started.set_result((loop, stopped))
            await stopped.wait()

    async def _server(self, name: str) -> asyncio.Server:
        running, failed = self._running[name], partial(self._fail, name)
        if running.scheme == "smtp":
            from stormcellar.harness.definitions.fakes.smtp_server import SmtpConnection  # few runs need it

            connection = partial(SmtpConnection, running, failed, self._is_simulated)
            return await asyncio.get_running_loop().create_server(connection, *self._listen[name])
        handler = Handler(self._fakes[name], running)
        await handler.start()
        return await asyncio.start_server(partial(serve_http, handler, running, failed), *self._listen[name])

    def _fail(self, name: str, error: BaseException) -> None:
        if (file := self._logs / f"{name}{ENDING}").exists():
            return
        if isinstance(error, SpeaksTls):
            limit = "with Python's ssl module" if self._is_simulated else "in the simulator"
            text = (
                f"a program began TLS with the fake {name}, which only works {limit}; turn off TLS for it, "
                f"for example by giving it {{{name}_url}}"
            )
        else:
            said = " ".join(described(error).splitlines())
            text = f"the fake {name} raised {said}; nodes/{file.name} has the traceback\n\n"
            text += "".join(traceback.format_exception(error))
        (new := file.with_suffix(".new")).write_text(text, encoding="utf-8")
        new.replace(file)


def failures_of(fakes: Iterable[str], logs: Path) -> list[str]:
    """A sentence for each of these fakes that has failed."""
    files = [logs / f"{name}{ENDING}" for name in fakes]
    return [file.read_text(encoding="utf-8").partition("\n")[0] for file in files if file.exists()]
