"""Connections of client threads, on a real and on a simulated cluster."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.runner.connection import ClientConnection
from stormcellar.harness.core.runner.interpreter_sim import _Connection
from stormcellar.store.core.messages import Body, Done, Response

PUT = Call("write", "k", (b"v",), "one")


class Ended:
    """A cluster of sessions that each serve one request and are then closed."""

    def __init__(self, sessions: int) -> None:
        self.left = sessions

    async def connect(self, node: str) -> Any:
        if not self.left:
            raise NotSent(f"{node} is down")
        self.left -= 1
        return Once()


class Once:
    used = False

    async def request(self, body: Body, timeout_s: float) -> Response:
        if self.used:
            raise NotSent("the connection ended")
        self.used = True
        return Done(1)

    async def close(self) -> None:
        pass


def test_idle_session_replaced_without_duplicate_request() -> None:
    async def main() -> None:
        connection = ClientConnection(Ended(3), "n1")  # type: ignore[arg-type]
        for _ in range(3):
            assert await connection.call(PUT, 1.0) is None
        assert not connection.doubtful
        with pytest.raises(NotSent, match="n1 is down"):
            await connection.call(PUT, 1.0)
        assert connection.doubtful

    trio.run(main)


def test_simulated_connection_after_restart() -> None:
    cluster = SimCluster(("n1",), 1, 1)
    do = cluster.world.complete
    do(cluster.start(("n1",)))
    line = _Connection(cluster, "n1")
    assert do(line.call(PUT, 1.0)) is None
    do(cluster.kill(("n1",)))
    do(cluster.start(("n1",)))
    assert do(line.call(PUT, 1.0)) is None
