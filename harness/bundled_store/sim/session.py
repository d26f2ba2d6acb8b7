"""The connection of a client to a simulated node, in place of `store.client`."""

from __future__ import annotations

from stormcellar.harness.bundled_store.sim.host import Process
from stormcellar.harness.bundled_store.sim.links import sending_ns
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.core.world.world import SECOND, Future, World
from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import Body, Request, Response, coordinators_ms
from stormcellar.store.net.wire import WireError, check_body, frame
from stormcellar.trace_context import traceparent


class SimSession:
    """`client`: the unique number of this connection. `cut`: whether partitions between clients and the node
    affect it; messages are then lost for good. Implements `Session`."""

    def __init__(self, process: Process, client: int, cut: bool = True) -> None:
        self._world = process.host.world
        self._network = process.network
        self._node = process.host.name
        self._process = process
        self._client = client
        self._cut = cut
        self._gone = False
        self._last_id = 0
        self._waiting: Future[Response] | None = None
        self._broken: str | None = None
        process.connect(client, self)

    @property
    def world(self) -> World:
        """For clients that need the time."""
        return self._world

    @property
    def client(self) -> int:
        return self._client

    async def request(self, body: Body, timeout_s: float) -> Response:
        if self._broken is not None:
            raise NotSent(self._broken)
        if self._waiting is not None:
            raise RuntimeError("a session carries one request at a time")
        try:
            check_body(body)
            size = len(frame(Request(0, 1, body)))  # without the trace, which must not change the run
        except WireError as error:
            raise NotSent(str(error)) from None
        world = self._world
        self._last_id += 1
        request = Request(self._last_id, coordinators_ms(timeout_s), body, traceparent.get())
        answer: Future[Response] = Future(world)
        self._waiting = answer
        arrival = world.now + self._network.client_delay_ns() + sending_ns(size)
        world.at(arrival, self._arrive, FromClient(self._client, request))
        world.at(world.now + int(timeout_s * SECOND), self._time_up, answer)
        response = await answer
        self._waiting = None
        return response

    async def close(self) -> None:
        self._break("the session is closed")
        self._hang_up()

    def answer(self, response: Response) -> None:
        """Receives a response; one to an earlier request is dropped."""
        if self._dropped():
            return
        if self._waiting is not None and response.id == self._last_id:
            self._waiting.resolve(response)

    def reset(self) -> bool:
        """Reports the end of the process to the client, after a delay or with its next request."""
        self._gone = True
        if not self._dropped():
            self._reject()
        return self._waiting is not None and not self._waiting.done

    def _arrive(self, request: FromClient) -> None:
        if self._dropped():
            return
        if self._gone:
            self._reject()
        else:
            self._process.feed(request)

    def _reject(self) -> None:
        delay_ns = self._network.client_delay_ns()
        self._world.at(self._world.now + delay_ns, self._break, f"{self._node} reset the connection")

    def _hang_up(self) -> None:
        if not self._dropped():
            self._process.disconnect(self._client)

    def _dropped(self) -> bool:
        return self._cut and self._network.drops_clients(self._node)

    def _time_up(self, answer: Future[Response]) -> None:
        if not answer.done:
            self._break(f"{self._node} did not answer in time")
            self._hang_up()

    def _break(self, reason: str) -> None:
        if self._broken is None:
            self._broken = reason
            if self._waiting is not None:
                self._waiting.fail(Lost(reason))
