"""Stops the user's containers gracefully.

An engine's own `stop` and `restart` end with SIGKILL after a timeout. That would be a crash which nobody has
asked for, and which may erase data, so we give the engine a timeout that never ends, and have a limit of our
own. Sending the stop signal with `kill` would not do, because Podman's restart policies ignore that."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

import trio

from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow, listed

POLL_S: Final = 0.1
SLOW_S: Final = 10.0
STOP_LIMIT_S: Final = 300.0
NEVER_S: Final = 10 * 365 * 24 * 3600
"""Older releases of Podman refuse the timeout -1."""


@runtime_checkable
class HangsUp(Protocol):
    """A `Database` that can close the run's connections. After SIGTERM, PostgreSQL waits for all of its
    sessions, so ours would keep it from ever stopping."""

    def hang_up(self) -> None: ...


def new_deadline_s() -> float:
    """The end of the wait for a stop that begins now. It is on the wall clock, because another process takes
    over the wait if the harness is killed."""
    return time.time() + STOP_LIMIT_S


async def stop_gracefully(
    engine: Engine,
    containers: Sequence[Container],
    on_slow: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> None:
    """Returns when all have exited, and awaits `on_slow` if that takes long. Raises `TooSlow` at the limit,
    and leaves the containers to exit in their own time."""

    async def notice_delay() -> None:
        await trio.sleep(SLOW_S)
        await on_slow()

    if not containers:
        return
    words = [engine.program, "stop", "-t", str(NEVER_S), *[container.id for container in containers]]
    failure = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(notice_delay)
        try:
            with tempfile.NamedTemporaryFile() as log:  # which makes it a command that can be interrupted
                await engine.call(words, limit_s=STOP_LIMIT_S, log=Path(log.name))
        except ClusterError as error:  # the nursery would wrap it in a group
            failure = error
        nursery.cancel_scope.cancel()
    if isinstance(failure, TooSlow):
        names = listed([container.service or container.name for container in containers])
        raise TooSlow(
            f"{names} has not exited within {STOP_LIMIT_S:g} s of its stop signal, and a kill could lose "
            "data. If it exits later, start it yourself. A shell ignores that signal unless it starts the "
            "server with exec, and PostgreSQL waits for its sessions unless you set stop_signal: SIGINT"
        )
    if failure is not None:
        raise failure


async def await_exits(engine: Engine, containers: Sequence[Container], deadline_s: float) -> None:
    """Waits until each one has exited or been started again, but not beyond the deadline."""
    started = {container.id: container.started for container in containers}
    while time.time() < deadline_s:
        if not any(
            found.pid and found.started == started[found.id] for found in await engine.inspect(started)
        ):
            return
        await trio.sleep(POLL_S)
