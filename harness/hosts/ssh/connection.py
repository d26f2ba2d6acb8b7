"""One SSH connection to one host, for many commands at once.

paramiko blocks, so all work runs in threads; when a task is cancelled, its thread first ends the command. A
command is retried over a new connection only if it certainly did not start.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from threading import Event
from typing import Final, TypeVar

import paramiko
import trio

from stormcellar.harness.hosts.ssh.errors import CommandFailed, ConnectionLost, Unreachable
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.remote_command import RemoteCommand
from stormcellar.harness.hosts.ssh.shell import Completed
from stormcellar.harness.hosts.ssh.transport import connect

CHANNELS_MAX: Final = 8
"""sshd allows ten channels a connection by default; two are reserved for ending commands."""
COMMAND_LIMIT_S: Final = 30.0
RECONNECT_S: Final = 10.0
"""For replacing a lost connection."""
_PAUSE_MIN_S: Final = 0.1
_PAUSE_MAX_S: Final = 2.0
_GIVE_UP_S: Final = 5.0
"""For the thread of a cancelled task."""

T = TypeVar("T")


class Connection(trio.abc.AsyncResource):
    """Connects on first use or by `connect`. The first connection is tried once, so that a wrong address
    fails at once; a lost one is retried with growing pauses for `RECONNECT_S`. It counts as lost when the
    host acknowledges nothing for `silence_s`, or for `SILENCE_LIMIT_S` if that is shorter. Any number of
    tasks may use it."""

    def __init__(self, host: Host, silence_s: float = math.inf) -> None:
        self.host = host
        self._silence_s = silence_s
        self._transport: paramiko.Transport | None = None
        self._connecting = trio.Lock()
        self._channels = trio.CapacityLimiter(CHANNELS_MAX)

    async def connect(self) -> None:
        """Raises `Unreachable`, `HostKeyError` or `LoginRefused`."""
        await self._connected()

    async def aclose(self) -> None:
        """Running commands fail with `ConnectionLost`. Later use connects again."""
        transport, self._transport = self._transport, None
        if transport is not None:
            await _close(transport)

    async def run(
        self,
        command: Sequence[str],
        *,
        sudo: bool = False,
        stdin: bytes = b"",
        timeout_s: float = COMMAND_LIMIT_S,
        check: bool = True,
    ) -> Completed:
        """Runs a command until it has ended and no process holds its outputs open. With `sudo` it runs as
        root. `timeout_s` counts from the command's start; connecting has its own limits.

        Raises a `RemoteError`; `CommandFailed` only with `check`. After `CommandTimeout`, `OutputTooLong` or
        a cancellation, the command and its children have been killed. After `ConnectionLost` the host kills
        them, a little later than `timeout_s`."""
        running = await self.interact(command, sudo=sudo, timeout_s=timeout_s, has_input=bool(stdin))
        completed = await running.complete(stdin, timeout_s)
        if check and completed.exit != 0:
            raise CommandFailed(self.host.name, running.command, completed)
        return completed

    async def interact(
        self,
        command: Sequence[str],
        *,
        sudo: bool = False,
        timeout_s: float | None = None,
        has_input: bool = True,
    ) -> RemoteCommand:
        """Starts a command, by default for a dialogue. It occupies one of the connection's channels until it
        has ended; the caller has to close it. Raises what `connect` raises; `RemoteCommand.receive` reports a
        failure of the command itself."""
        borrower = object()
        started = RemoteCommand(
            self.host,
            command,
            sudo=sudo and self.host.user != "root",
            timeout_s=timeout_s,
            has_input=has_input,
            on_end=partial(self._channels.release_on_behalf_of, borrower),
        )
        await self._channels.acquire_on_behalf_of(borrower)
        try:
            await self._open(started)
        except BaseException:
            await started.discard()
            raise
        return started

    async def _open(self, command: RemoteCommand) -> None:
        """If the connection is lost before the command has started, tries once more over a new one."""
        for last in (False, True):
            transport = await self._connected()
            try:
                await _in_thread(partial(command.open, transport))
                return
            except ConnectionLost:
                if command.has_started:
                    raise
                await _close(transport)  # it gives no channel, so other tasks cannot use it, either
                if last:
                    raise

    async def _connected(self) -> paramiko.Transport:
        async with self._connecting:
            if self._transport is not None and self._transport.is_active():
                return self._transport
            deadline = trio.current_time() + (0.0 if self._transport is None else RECONNECT_S)
            pause_s = _PAUSE_MIN_S
            while True:
                try:
                    self._transport = await _in_thread(self._new_transport)
                    return self._transport
                except Unreachable:
                    if trio.current_time() + pause_s > deadline:
                        raise
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    def _new_transport(self, is_abandoned: Event) -> paramiko.Transport:
        transport = connect(self.host, self._silence_s)
        if is_abandoned.is_set():
            transport.close()
        return transport


async def _close(transport: paramiko.Transport) -> None:
    with trio.CancelScope(shield=True):  # paramiko's thread ends within 0.1 s
        await trio.to_thread.run_sync(transport.close)


async def _in_thread(work: Callable[[Event], T]) -> T:
    """Runs `work` in a thread. On cancellation its event is set, so that it leaves nothing behind, and its
    end is awaited."""
    ended, is_abandoned = trio.Event(), Event()
    token = trio.lowlevel.current_trio_token()

    def job() -> T:
        try:
            return work(is_abandoned)
        finally:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(ended.set)

    await trio.lowlevel.checkpoint_if_cancelled()  # from here on the thread is certain to start
    try:
        # how many threads there are is bounded by the channels
        unbounded = trio.CapacityLimiter(math.inf)
        return await trio.to_thread.run_sync(job, abandon_on_cancel=True, limiter=unbounded)
    except trio.Cancelled:
        is_abandoned.set()
        with trio.move_on_after(_GIVE_UP_S, shield=True):
            await ended.wait()
        raise
