"""The client of a host's fault agent: requests and answers, one JSON line each, over an SSH channel.

When the channel is lost, the client reconnects to the same agent over another one, for as long as the agent
waits (agent/reconnect.py), and repeats the request that has no answer.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
import trio
from msgspec import Struct

from stormcellar.harness.cluster.agent_bundle import (
    PROGRAM,
    STATE_DIR,
    deliver,
    inspect_host,
    this_machine,
)
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.agent.server import GOODBYE, LINE_BYTES_MAX
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import ConnectionLost, OutputTooLong, RemoteError
from stormcellar.harness.hosts.ssh.remote_command import RemoteCommand

HEARTBEAT_S: Final = 1.0
START_LIMIT_S: Final = 60.0
"""For the agent's `hello`; before that it undoes what an earlier run left."""
CANCEL_LIMIT_S: Final = 1.0
"""For ending an agent whose `hello` was not awaited."""
ANSWER_LIMIT_S: Final = 30.0
GOODBYE_LIMIT_S: Final = 120.0
PAUSE_MIN_S: Final = 0.1
PAUSE_MAX_S: Final = 2.0
"""Between two attempts to reconnect."""


class Hello(Struct, frozen=True):
    """`boot` names the running kernel. `undone`: what an earlier run had left. `no_mounts`: the reason why
    the agent cannot mount anything privately; empty if it can. `token` lets this run reconnect."""

    token: str
    boot: str
    no_mounts: str
    undone: list[str]
    failed: list[str]
    pid: int = 0


class _Message(Struct, frozen=True):
    """A line from the agent; the fields that are set determine its kind."""

    n: int | None = None
    hello: Hello | None = None
    result: dict[str, Any] | None = None
    refused: str | None = None
    error: str | None = None
    ended: str | None = None
    taken_up: bool = False
    undone: list[str] = []
    failed: list[str] = []


_DECODER: Final = msgspec.json.Decoder(_Message)


class _InvalidMessage(RemoteError):
    """A line that no agent sends."""


@dataclass(slots=True)
class _Request:
    """`over` is set when there is an answer, or will be none."""

    n: int
    line: bytes
    is_last: bool
    answer: _Message | None = None
    over: trio.Event = field(default_factory=trio.Event)


class AgentClient:
    """Any number of tasks may use it; the agent answers them one after the other. Without a heartbeat for
    `silence_s`, the agent undoes all its faults. `hello` is set by `start`. `outages_s`: the duration of each
    outage after which the client reconnected in time. `gone` is set once the agent is lost for good."""

    hello: Hello
    outages_s: list[float]

    def __init__(self, node: str, connection: Connection, silence_s: float) -> None:
        self.node = node
        self.outages_s = []
        self.gone = trio.Event()
        self.is_reconnecting = False
        self.start_limit_s = START_LIMIT_S
        self._connection = connection
        self._silence_s = silence_s
        self._channel: RemoteCommand | None = None
        self._lock = trio.Lock()
        self._count = 0
        self._request: _Request | None = None
        self._lost = "the fault agent was not started"
        """The reason why no request is possible; empty while there is none."""
        self._stop_heartbeat = threading.Event()
        self._listening = Background()

    async def start(self) -> None:
        """Raises `ClusterError`; a host that is in use or unsuitable is unchanged then."""
        try:
            await self._deliver()
            words = ["python3", PROGRAM, "serve", STATE_DIR, f"{self._silence_s:g}"]
            self._channel = channel = await self._connection.interact(words, sudo=True)
        except RemoteError as error:
            raise self._error(_sentence(error)) from None
        try:
            with limited(self.start_limit_s, f"{self.node}: the fault agent", "to start"):
                self.hello = await self._receive_hello(channel)
        except BaseException:
            with trio.move_on_after(CANCEL_LIMIT_S, shield=True), suppress(RemoteError):
                await channel.send(msgspec.json.encode({"n": 0, "operation": GOODBYE, "args": {}}))
            await self._close("the fault agent did not start")
            raise
        self._lost, self._stop_heartbeat = "", threading.Event()
        self._listening.start(self._listen)
        threading.Thread(target=self._send_heartbeats, args=[self._stop_heartbeat], daemon=True).start()

    async def do(self, operation: str, args: dict[str, Any]) -> dict[str, Any]:
        """The operation's result; raises `ClusterError`, which names the node."""
        return await self._ask(operation, args, ANSWER_LIMIT_S)

    async def aclose(self) -> list[str]:
        """Undoes all faults and ends the agent; returns what was undone. Raises `ClusterError` if something
        may be left. A second call does nothing."""
        if self._channel is None:
            return []
        try:
            answer = await self._ask(GOODBYE, {}, GOODBYE_LIMIT_S)
        finally:
            await self._close("the fault agent was ended")
        if answer["failed"]:
            raise self._error(f"some faults could not be undone: {'; '.join(answer['failed'])}")
        return list(answer["undone"])

    async def _receive_hello(self, channel: RemoteCommand) -> Hello:
        try:
            message = await self._receive(channel)
        except RemoteError as error:
            raise self._error(f"the fault agent is gone: {_sentence(error)}") from None
        if message.hello is None:
            raise self._error(
                message.refused or message.ended or "the fault agent's first message is not hello"
            )
        if message.hello.failed:
            raise self._error(f"faults of an earlier run cannot be undone: {'; '.join(message.hello.failed)}")
        return message.hello

    async def _deliver(self) -> None:
        found = await inspect_host(self._connection)
        if found.machine == this_machine():
            raise self._error(
                f"host {self._connection.host.name} is the machine that the harness itself runs on: faults "
                "would hit the harness and all other programs there; use another host, or a lab"
            )
        if not found.machine.boot:
            raise self._error(f"host {self._connection.host.name} does not run Linux")
        await deliver(self._connection, found)

    async def _ask(self, operation: str, args: dict[str, Any], limit_s: float) -> dict[str, Any]:
        async with self._lock:
            if self._channel is None or self._lost:
                raise self._error(self._lost)
            self._count += 1
            line = msgspec.json.encode({"n": self._count, "operation": operation, "args": args})
            if len(line) > LINE_BYTES_MAX:
                raise self._error(f"a request to {operation} has {len(line):,} bytes, which is too long")
            request = self._request = _Request(self._count, line, operation == GOODBYE)
            try:
                agent = f"{self.node}: the fault agent"
                with limited(limit_s + self._silence_s, agent, f"to {operation}"):
                    with suppress(RemoteError):  # it is sent again after reconnecting
                        await self._channel.send(line)
                    await request.over.wait()
            finally:
                self._request = None
        answer = request.answer
        if answer is None:
            raise self._error(self._lost)
        if answer.result is not None:
            return answer.result
        raise self._error(answer.refused or f"{operation} failed: {answer.error}")

    async def _receive(self, channel: RemoteCommand) -> _Message:
        """The next message. Raises `RemoteError`, also when the agent has ended with status 0."""
        line = await channel.receive()
        host = self._connection.host.name
        if line is None:
            raise ConnectionLost(host, "it ended without a message")
        try:
            return _DECODER.decode(line)
        except (ValueError, RecursionError):  # msgspec's own errors, and one that it does not catch
            raise _InvalidMessage(host, f"it sent an invalid message: {line[:100]!r}") from None

    # The task that listens -------------------------------------------------------------------------

    async def _listen(self) -> None:
        while not self._lost:
            assert self._channel is not None
            try:
                self._handle(await self._receive(self._channel))
            except (OutputTooLong, _InvalidMessage) as error:
                self._give_up(_sentence(error))
            except RemoteError as error:
                self.is_reconnecting = True
                await self._reconnect(_sentence(error))
                self.is_reconnecting = False

    def _handle(self, message: _Message) -> None:
        request = self._request
        if message.ended is not None:
            if request is not None and request.is_last and message.n == request.n:  # its answer was lost
                result = {"undone": message.undone, "failed": message.failed}
                self._answer(request, _Message(result=result))
            self._give_up(f"{message.ended}; {format_undone(message.undone, message.failed)}")
        elif request is not None and message.n in (None, request.n):  # otherwise its task was cancelled
            self._answer(request, message)

    def _answer(self, request: _Request, message: _Message) -> None:
        request.answer = message
        request.over.set()
        if request.is_last:
            self._lost = "the fault agent was ended"

    async def _reconnect(self, why: str) -> None:
        """Tries for as long as the agent waits, counted from the moment at which the loss was noticed."""
        began, pause_s, failure = trio.current_time(), PAUSE_MIN_S, "no answer"
        with trio.move_on_after(self._silence_s):
            while True:
                try:
                    await self._attach()
                except RemoteError as error:
                    failure = _sentence(error)
                else:
                    if not self._lost:
                        self.outages_s.append(trio.current_time() - began)
                    return
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_MAX_S)
        self._give_up(
            f"{why}; reconnecting failed for {self._silence_s:g} s ({failure}): the agent undoes its faults"
        )

    async def _attach(self) -> None:
        """Reconnects over another channel, or learns how the agent ended. Raises `RemoteError`."""
        channel = await self._connection.interact(["python3", PROGRAM, "attach", STATE_DIR], sudo=True)
        try:
            await channel.send(self.hello.token.encode())
            message = await self._receive(channel)
            if message.taken_up:
                self._channel = channel
            elif message.refused is not None:
                self._give_up(message.refused)
            else:
                self._handle(message)
        finally:
            if self._channel is not channel:
                await channel.aclose()
        if message.taken_up and self._request is not None:
            await channel.send(self._request.line)

    def _send_heartbeats(self, stop: threading.Event) -> None:
        """In a thread, so that a busy event loop does not make the agent undo its faults."""
        while not stop.wait(min(HEARTBEAT_S, self._silence_s / 4)):
            channel = self._channel
            with suppress(RemoteError):  # the listening task notices the loss
                if channel is not None:
                    channel.send_now(b"")

    async def _close(self, why: str) -> None:
        self._stop_heartbeat.set()
        self._lost = self._lost or why
        with trio.CancelScope(shield=True):
            await self._listening.stop()
        channel, self._channel = self._channel, None
        if channel is not None:
            await channel.aclose()

    def _give_up(self, why: str) -> None:
        """Fails the present request and all later ones."""
        self._stop_heartbeat.set()
        self._lost = self._lost or f"the fault agent is gone: {why}"
        self.gone.set()
        if self._request is not None:
            self._request.over.set()

    def _error(self, sentence: str) -> ClusterError:
        return ClusterError(f"{self.node}: {sentence}")


@contextmanager
def limited(limit_s: float, subject: str, purpose: str) -> Iterator[None]:
    """Raises `ClusterError` if the body takes longer; `subject` starts with the node's name."""
    try:
        with trio.fail_after(limit_s):
            yield
    except trio.TooSlowError:
        raise ClusterError(f"{subject} took more than {limit_s:g} s {purpose}") from None


def format_undone(undone: Sequence[str], failed: Sequence[str]) -> str:
    parts = [f"undone: {'; '.join(undone)}"] if undone else []
    parts += [f"not undone: {'; '.join(failed)}"] if failed else []
    return "; ".join(parts) or "nothing was left"


def _sentence(error: RemoteError) -> str:
    """Without the host's name, as nodes have their own names."""
    return str(error).removeprefix(f"{error.host}: ")
