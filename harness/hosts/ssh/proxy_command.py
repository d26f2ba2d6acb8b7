"""The connection to a host through a program of the user (`ProxyCommand`)."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import tempfile
from contextlib import suppress
from typing import Any, Final

from stormcellar.harness.hosts.ssh.errors import one_line

_END_LIMIT_S: Final = 1.0
_PLAIN: Final = re.compile(r"(?!-)[\w.:@%+=,/-]*")
"""A word that is no option, and whose characters mean nothing to any shell."""


def expanded(command: str, tokens: dict[str, str]) -> str:
    """The command with its tokens, such as %h, replaced. As in OpenSSH, a value that a shell would interpret
    raises `ValueError`."""

    def value(token: re.Match[str]) -> str:
        text = tokens.get(token[0])
        if text is None:
            raise ValueError(f"ProxyCommand has {token[0]}, which is none of {', '.join(tokens)}")
        if not _PLAIN.fullmatch(text):
            raise ValueError(f"ProxyCommand cannot use {text!r} for {token[0]}: a shell would interpret it")
        return text

    return re.sub(r"%.?", value, command)


class ProxySocket:
    """The program's standard input and output, as a socket. Closing it ends the program."""

    def __init__(self, command: str) -> None:
        """Raises `OSError`."""
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115  # closed with this object
        self._socket, theirs = socket.socketpair()
        shell = os.environ.get("SHELL") or "/bin/sh"
        with theirs:  # a session of its own: Ctrl+C must not cut the connection before the faults are undone
            self._process = subprocess.Popen(
                [shell, "-c", f"exec {command}"],
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=self._errors,
                start_new_session=True,
            )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._socket, name)

    def close(self) -> None:
        self._socket.close()
        with suppress(ProcessLookupError):
            self._process.send_signal(signal.SIGHUP)  # as OpenSSH does
        try:
            self._process.wait(_END_LIMIT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def complaint(self) -> str:
        """The end of what the program wrote to standard error."""
        self._errors.seek(0)
        return one_line(self._errors.read())
