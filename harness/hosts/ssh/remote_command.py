"""A command on a host, as it runs: either to its end, or as a dialogue in lines.

Two threads read its outputs, so neither writing to it nor waiting for a reader ever blocks it. A server only
closes the pipes of a command whose channel is closed. So a command that exceeds a limit, or is cancelled, is
killed by a signal to its process group, sent over a second channel.
"""

from __future__ import annotations

import math
import re
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import paramiko
import trio

from stormcellar.harness.hosts.ssh import shell
from stormcellar.harness.hosts.ssh.errors import (
    CommandError,
    CommandFailed,
    CommandNotRun,
    CommandTimeout,
    ConnectionLost,
    NoRoot,
    OutputTooLong,
    RemoteError,
    one_line,
)
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.shell import Completed
from stormcellar.harness.hosts.ssh.transport import RESCUE_LIMIT_S, end_input, lost_if_broken, open_channel

OUTPUT_BYTES_MAX: Final = 16 * 1024 * 1024
"""For the unread output of both streams together."""
BACKSTOP_S: Final = 5.0
"""The host itself ends the command so long after our deadline, in case the harness is gone."""
LEAVE_S: Final = 2.0
"""For a command to end after its input has ended, before it is killed."""
_CHUNK: Final = 256 * 1024
_BROKEN: Final = (OSError, EOFError, paramiko.SSHException)
_SUDO_SAYS: Final = re.compile(rb"^(?:.*: )?sudo: .*", re.MULTILINE)
"""A message of sudo, or of a shell that does not find it."""


class RemoteCommand(trio.abc.AsyncResource):
    """Several tasks may use `send`, any thread `send_now`, and one task `receive`."""

    def __init__(
        self,
        host: Host,
        command: Sequence[str],
        *,
        sudo: bool,
        timeout_s: float | None,
        has_input: bool,
        on_end: Callable[[], None],
    ) -> None:
        """`on_end` is called once, when the command has ended or could not be started."""
        self.command = shell.describe(command)
        self.has_started = False
        """Whether the host may have received the command."""
        self._host = host
        self._sudo = sudo
        limit_s = None if timeout_s is None else timeout_s + BACKSTOP_S
        self._line = shell.line(command, sudo=sudo, limit_s=limit_s, fed=has_input)
        self._on_end = on_end
        self._token = trio.lowlevel.current_trio_token()
        self._changed, self._over = trio.Event(), trio.Event()
        self._sending = threading.Lock()
        self._is_open = False
        self._stdout, self._stderr = bytearray(), bytearray()
        self._has_begun = False
        self._error: RemoteError | None = None
        self._channel: paramiko.Channel
        self._transport: paramiko.Transport

    def open(self, transport: paramiko.Transport, is_abandoned: threading.Event) -> None:
        """Starts the command; blocking. Raises `ConnectionLost`. An abandoned command raises `CommandError`
        or is killed."""
        channel = open_channel(transport, self._host, math.inf)
        try:
            if is_abandoned.is_set():
                raise CommandError(self._host.name, f"{self.command} was cancelled")
            self.has_started = True
            with lost_if_broken(self._host):
                channel.exec_command(self._line)
        except BaseException:
            channel.close()
            raise
        self._channel, self._transport = channel, transport
        name = f"output of {self._host.name}"
        stderr = threading.Thread(
            target=self._read, args=[channel.recv_stderr, self._stderr], name=name, daemon=True
        )
        stderr.start()
        threading.Thread(target=self._read_to_end, args=[stderr], name=name, daemon=True).start()
        self._is_open = True
        if is_abandoned.is_set():
            self._kill()

    async def discard(self) -> None:
        """Cleans up after a start that failed or was cancelled."""
        if self._is_open:
            await self._end()
        self._release()

    # To its end ------------------------------------------------------------------------------------

    async def complete(self, stdin: bytes, timeout_s: float) -> Completed:
        """Sends the input, and waits for the end. Raises `ConnectionLost` or a `CommandError`. Unless the
        connection is lost, no process of the command is left then, also after a cancellation."""
        try:
            with trio.fail_after(timeout_s):
                if stdin:  # in a thread, since a command may write output before it reads
                    threading.Thread(target=self._feed, args=[stdin], daemon=True).start()
                await self._over.wait()
        except trio.TooSlowError:
            stdout = bytes(self._stdout).partition(shell.BEGINS)[2]
            output = one_line(shell.announced(bytes(self._stderr))[1] or stdout) or "no output"
            raise CommandTimeout(
                self._host.name, f"{self.command} took more than {timeout_s:g} s: {output}"
            ) from None
        finally:
            await self._end()
        return self._completed()

    def _feed(self, stdin: bytes) -> None:
        with suppress(*_BROKEN):  # the command need not read all of its input
            self._channel.sendall(stdin)
            end_input(self._channel)

    # As a dialogue ---------------------------------------------------------------------------------

    async def send(self, line: bytes) -> None:
        """Sends a line, given without its end. Raises `ConnectionLost`."""
        await trio.to_thread.run_sync(self.send_now, line, abandon_on_cancel=True)

    def send_now(self, line: bytes) -> None:
        """Like `send`, but blocking."""
        with self._sending, lost_if_broken(self._host):
            self._channel.sendall(line + b"\n")

    async def receive(self) -> bytes | None:
        """The next line, without its end; None if the command has ended with status 0. Raises
        `ConnectionLost` or a `CommandError`; after `OutputTooLong` the unread lines are lost."""
        await trio.lowlevel.checkpoint()
        while True:
            is_over, changed = self._over.is_set(), self._changed
            if self._error is not None:
                raise self._error
            if not self._has_begun and (at := self._stdout.find(shell.BEGINS)) >= 0:
                del self._stdout[: at + len(shell.BEGINS)]
                self._has_begun = True
            if self._has_begun and (at := self._stdout.find(b"\n")) >= 0:
                line = bytes(self._stdout[:at])
                del self._stdout[: at + 1]
                return line
            if is_over:
                completed = self._completed()
                if completed.exit != 0:
                    raise CommandFailed(self._host.name, self.command, completed)
                return None
            await changed.wait()

    async def aclose(self) -> None:
        """Ends the input, and kills the process group after `LEAVE_S`."""
        with trio.CancelScope(shield=True):
            with suppress(*_BROKEN):
                await trio.to_thread.run_sync(end_input, self._channel)
            with trio.move_on_after(LEAVE_S):
                await self._over.wait()
            await self._end()

    # The end ---------------------------------------------------------------------------------------

    async def _end(self) -> None:
        """Leaves no process of the command's group."""
        if not self._over.is_set():
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(self._kill)
                await self._over.wait()

    def _kill(self) -> None:
        """Kills the process group, and closes the channel; closes the whole connection if that fails."""
        deadline = time.monotonic() + RESCUE_LIMIT_S
        while (group := shell.announced(bytes(self._stderr[:4096]))[0]) is None and not self._channel.closed:
            if time.monotonic() > deadline:
                self._transport.close()
            time.sleep(0.005)
        if group is not None and self._transport.is_active():  # otherwise it ended before it began
            try:
                with open_channel(self._transport, self._host, RESCUE_LIMIT_S) as rescue:
                    rescue.exec_command(shell.end_of_group(group, sudo=self._sudo))
                    if not rescue.status_event.wait(RESCUE_LIMIT_S):
                        self._transport.close()
            except (RemoteError, *_BROKEN):
                self._transport.close()
        self._channel.close()

    def _completed(self) -> Completed:
        """The result after the end. Raises `ConnectionLost`, or a `CommandError` if the command did not
        start."""
        if self._error is not None:
            raise self._error
        name, user, status = self._host.name, self._host.user, self._channel.exit_status
        if status == -1:
            raise ConnectionLost(name, f"the connection ended while {self.command} was running")
        stdout = bytes(self._stdout)
        group, errors = shell.announced(bytes(self._stderr))
        if group is not None:
            return Completed(status, stdout.partition(shell.BEGINS)[2], errors)
        if self._sudo and (refusal := _SUDO_SAYS.search(errors)):
            why = f"{user} needs sudo without a password ({one_line(refusal[0])})"
            raise NoRoot(name, self.command, why)
        why = one_line((errors or stdout).strip().partition(b"\n")[0]) or f"exit status {status}"
        raise CommandNotRun(name, self.command, f"the login shell of {user} failed ({why})")

    # The threads that read -------------------------------------------------------------------------

    def _read(self, receive: Callable[[int], bytes], output: bytearray) -> None:
        with suppress(*_BROKEN):  # then there is no exit status
            while data := receive(_CHUNK):
                output += data
                self._in_trio(self._notify)
                if self._error is None and len(self._stdout) + len(self._stderr) > OUTPUT_BYTES_MAX:
                    self._error = OutputTooLong(
                        self._host.name, f"{self.command} wrote more than {OUTPUT_BYTES_MAX:,} bytes"
                    )
                    self._kill()

    def _read_to_end(self, stderr: threading.Thread) -> None:
        self._read(self._channel.recv, self._stdout)
        stderr.join()
        self._channel.status_event.wait()  # it is also set when the channel closes
        self._channel.close()
        self._in_trio(self._finish)

    def _in_trio(self, act: Callable[[], None]) -> None:
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(act, idempotent=True)

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    def _finish(self) -> None:
        self._over.set()
        self._notify()
        self._release()

    def _release(self) -> None:
        on_end, self._on_end = self._on_end, lambda: None
        on_end()
