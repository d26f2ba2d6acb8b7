"""The simulator's connection to the process of all clients (`harness/simulator/inside/clients.py`)."""

from __future__ import annotations

from collections.abc import Callable
from pickle import PicklingError
from typing import Any, Final

import cloudpickle

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.core.world.world import SECOND, Future, World
from stormcellar.harness.definitions.database import copies
from stormcellar.harness.simulator.inside.clients import PORT, STEERING, complete, framed
from stormcellar.harness.simulator.inside.endpoints import CREDIT_BYTES
from stormcellar.harness.simulator.programs.host import Program, ProgramHost, last_line
from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.protocol import actions, events

CONNECTION: Final = -1
UNAWAITED: Final = -1
"""The number of a request whose response does not matter."""
READY_S: Final = 60.0
"""The time within which all nodes must serve."""


class NoAnswer(Exception):
    """The clients did not answer in time."""


class ClientsHost(ProgramHost):
    _world: World
    traffic: Traffic

    def open(self, program: Program) -> None:
        self._clients = self.begin(program)
        self._asked = self._uncredited = 0
        self._waiting: dict[int, Future[Any]] = {}
        self._received = bytearray()
        self._early: list[bytes] | None = []
        """The requests that wait until the process listens."""

    async def ask(self, method: str, *arguments: Any, timeout_s: float = READY_S) -> Any:
        """The result of a method of `Clients`. Raises its exception, and `NoAnswer`."""
        self._asked += 1
        number = self._asked
        answer: Future[Any] = Future(self._world)
        dumps = copies.dumps if number == 1 else copies.pickled  # the first tells how to import the test
        data = framed(cloudpickle.dumps((number, method, _pickled(arguments, dumps))))
        self._waiting[number] = answer
        if self._early is None:
            self._clients.post(events.Data(CONNECTION, data, ""))
        else:
            self._early.append(data)
        self._world.at(self._world.now + int(timeout_s * SECOND), answer.fail, NoAnswer(method))
        try:
            return await answer
        finally:
            del self._waiting[number]

    def act(self, process: Process, at: int, action: actions.HostAction) -> None:
        if isinstance(action, actions.Listen) and action.port == PORT:
            process.post(events.Accepted(PORT, CONNECTION, ("harness", 0)))
            for data in self._early or ():
                process.post(events.Data(CONNECTION, data, ""))
            self._early = None
        elif isinstance(action, actions.Send) and action.connection == CONNECTION:
            self._received += action.data
            self._uncredited += len(action.data)
            if self._uncredited >= CREDIT_BYTES:
                process.post(events.Room(CONNECTION, self._uncredited))
                self._uncredited = 0
            self._world.at(at, self._take)
        else:
            super().act(process, at, action)

    def _take(self) -> None:
        """Passes on all complete answers, in the order of their requests, as that of their arrival depends on
        the version of Python."""
        answers = [cloudpickle.loads(answer) for answer in complete(self._received)]
        for number, answer in sorted(answers, key=lambda pair: pair[0]):
            if number == STEERING:
                method, arguments = answer
                result = cloudpickle.dumps((method(self.traffic, *arguments),))
                request = framed(cloudpickle.dumps((UNAWAITED, "steered", result)))
                self._clients.post(events.Data(CONNECTION, request, ""))
            elif future := self._waiting.get(number):
                future.fail(answer) if isinstance(answer, Exception) else future.resolve(answer)

    def ended(self, process: Process, status: int) -> None:
        super().ended(process, status)
        for future in self._waiting.values():
            future.fail(ClusterError(f"the process of the clients has exited: {last_line(process.log)}"))


def _pickled(request: object, dumps: Callable[[object], bytes]) -> bytes:
    """Whatever is defined in a script or inside a function is copied with all that it refers to."""
    try:
        return dumps(request)
    except (TypeError, PicklingError) as error:
        raise ClusterError(
            f"the test cannot be copied to the process of the simulated clients ({error}); define the "
            "scenario or the client functions at the top level of a module that can be imported; "
            f"{WAY_OUT}"
        ) from None
