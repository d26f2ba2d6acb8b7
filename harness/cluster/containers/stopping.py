"""Stops the user's containers gracefully.

An engine's own `stop` and `restart` end with SIGKILL after a timeout. That would be a crash which nobody has
asked for, and which may erase data, so we only send the container's stop signal, and wait."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final, Protocol, runtime_checkable

import trio

from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow, listed

POLL_S: Final = 0.1
STOP_LIMIT_S: Final = 300.0


@runtime_checkable
class HangsUp(Protocol):
    """A `Database` that can close the run's connections. After SIGTERM, PostgreSQL waits for all of its
    sessions, so ours would keep it from ever stopping."""

    def hang_up(self) -> None: ...


def new_deadline_s() -> float:
    """The end of the wait for a stop that begins now. It is on the wall clock, because another process takes
    over the wait if the harness is killed."""
    return time.time() + STOP_LIMIT_S


async def send_stop_signals(engine: Engine, containers: Sequence[Container]) -> None:
    """As after the engine's `stop`, their restart policies leave these containers down."""
    for container in containers:
        try:
            await engine.run("kill", "--signal", container.stop_signal, container.id)
        except ClusterError:
            if await _still_running(engine, [container]):  # or else it has just exited by itself
                raise


async def demand_exits(engine: Engine, containers: Sequence[Container], deadline_s: float) -> None:
    """Returns when all have exited, and raises `TooSlow` at the deadline."""
    if late := await await_exits(engine, containers, deadline_s):
        names = listed([container.service or container.name for container in late])
        raise TooSlow(
            f"{names} has not exited within {STOP_LIMIT_S:g} s of its stop signal, and a kill could lose "
            "data. If it exits later, start it yourself. A shell ignores that signal unless it starts the "
            "server with exec, and PostgreSQL waits for its sessions unless you set stop_signal: SIGINT"
        )


async def await_exits(engine: Engine, containers: Sequence[Container], deadline_s: float) -> list[Container]:
    """Returns the containers that still run at the deadline."""
    while (running := await _still_running(engine, containers)) and time.time() < deadline_s:  # noqa: ASYNC110
        await trio.sleep(POLL_S)
    return running


async def _still_running(engine: Engine, containers: Sequence[Container]) -> list[Container]:
    """A container that has been started again since is not among them."""
    started = {container.id: container.started for container in containers}
    return [
        found for found in await engine.inspect(started) if found.pid and found.started == started[found.id]
    ]
