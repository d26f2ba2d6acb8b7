"""The errors of hosts reached by SSH. Each message is one sentence that names the host; none contains a
secret.
"""

from __future__ import annotations

from typing import Final

from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.hosts.ssh.shell import Completed

_OUTPUT_CHARS_MAX: Final = 300


class RemoteError(Failed):
    """`host` is the host's name. `jump_host` names the host on the way to it that has failed, if one has."""

    jump_host: str | None = None

    def __init__(self, host: str, sentence: str) -> None:
        super().__init__(f"{host}: {sentence}")
        self.host = host


class Unreachable(RemoteError):
    """No connection was made, or the other side does not speak SSH."""


class HostKeyError(RemoteError):
    """The host's key is unknown, or differs from the known one."""


class LoginRefused(RemoteError):
    """The host accepts none of the ways to log in."""


class ConnectionLost(RemoteError):
    """The connection ended during a request, which may have been carried out or not."""


class CommandError(RemoteError):
    """The command did not end well."""


class CommandFailed(CommandError):
    """The exit status is not 0."""

    def __init__(self, host: str, what: str, completed: Completed) -> None:
        output = one_line(completed.stderr or completed.stdout) or "no output"
        super().__init__(host, f"{what} ended with exit status {completed.exit}: {output}")
        self.completed = completed


class CommandTimeout(CommandError):
    """The command took too long, and was killed."""


class CommandNotRun(CommandError):
    """The login shell did not start the command, for this `reason`."""

    def __init__(self, host: str, command: object, reason: str) -> None:
        super().__init__(host, f"cannot run {command}: {reason}")
        self.reason = reason


class NoRoot(CommandNotRun):
    """sudo did not start the command."""


class OutputTooLong(CommandError):
    """The command wrote more than is kept, and was killed."""


class HostsFileError(InvalidInput):
    """A file of hosts is invalid; the message names the file and the line."""


def one_line(output: bytes) -> str:
    """The end of a command's output, for use in a sentence."""
    words = " ".join(output.decode("utf-8", "replace").split())
    return words if len(words) <= _OUTPUT_CHARS_MAX else "..." + words[-_OUTPUT_CHARS_MAX:]


def reason(error: BaseException) -> str:
    """Describes an exception of a library or the system, without its type."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, EOFError):
        return "it hung up"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return " ".join(str(error).split()) or type(error).__name__
