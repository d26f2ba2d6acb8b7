"""Builds the command lines for a POSIX login shell, and parses their output. Pure.

sshd passes one string to the user's login shell. It always has the form

    [sudo -n --] timeout -s KILL SECONDS sh -c SCRIPT sh WORD...; exit $?

`timeout` leads a process group, so one signal ends a command with its children, and it ends them itself if
the harness is gone. SCRIPT first prints the group's id to standard error, which shows that the command has
started, and a marker to standard output, which separates the command's output from that of the login shell's
startup files. A command that leaves the group (`setsid`) is a daemon and is not ended. paramiko does not
report signals, so neither shell replaces itself by `exec`: then a signal appears as an exit status.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

LINE_BYTES_MAX: Final = 120_000
"""Linux limits a single argument to 128 KiB, and the line is one argument."""
BEGINS: Final = b"stormcellar-begins\n"
"""The marker on standard output before the command's own output."""
_ANNOUNCED: Final = re.compile(rb"^stormcellar-group ([0-9]+)\n", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Completed:
    """`exit` is the exit status; 128 + n if signal n ended the command."""

    exit: int
    stdout: bytes
    stderr: bytes

    @property
    def text(self) -> str:
        """Standard output without trailing newlines."""
        return self.stdout.decode("utf-8", "replace").rstrip("\n")


def describe(command: Sequence[str]) -> str:
    """For messages: one line, shortened."""
    words = " ".join(shlex.join(command).split())
    return words if len(words) <= 120 else words[:117] + "..."


def line(command: Sequence[str], *, sudo: bool, limit_s: float | None, fed: bool = True) -> bytes:
    """The command line. It passes the words byte for byte (`surrogateescape` characters stand for bytes that
    are not UTF-8). `limit_s` None: no limit on the host. `fed` False: the input is empty. Raises `ValueError`
    for a command that cannot be passed."""
    if not command:
        raise ValueError("a command has at least one word")
    for word in command:
        if "\0" in word:
            raise ValueError(f"no word of a command may hold a NUL: {word!r}")
    script = ["echo stormcellar-group $PPID >&2", f"echo {BEGINS.decode().rstrip()}"]
    script += ['"$@"' if fed else '"$@" </dev/null', "exit $?"]
    limit = "0" if limit_s is None else f"{limit_s:.3f}"  # to `timeout`, 0 is no limit
    words = ["timeout", "-s", "KILL", limit, "sh", "-c", "\n".join(script), "sh", *command]
    text = shlex.join(_as_root(words) if sudo else words) + "; exit $?"
    encoded = text.encode("utf-8", "surrogateescape")
    if len(encoded) > LINE_BYTES_MAX:
        raise ValueError(f"a command of {len(encoded)} bytes is too long: send what it works on as its input")
    return encoded


def end_of_group(group: int, *, sudo: bool) -> bytes:
    """The command line that kills a process group; it succeeds also if the group is gone."""
    # The only form that the built-in kill of every shell accepts.
    words = ["kill", "-s", "KILL", "--", f"-{group}"]
    return (shlex.join(_as_root(words) if sudo else words) + " 2>/dev/null; exit 0").encode()


def announced(stderr: bytes) -> tuple[int | None, bytes]:
    """The command's process group, if it was printed completely, and the rest of standard error."""
    match = _ANNOUNCED.search(stderr)
    if match is None:
        return None, stderr
    return int(match[1]), stderr[: match.start()] + stderr[match.end() :]


def _as_root(words: list[str]) -> list[str]:
    return ["sudo", "-n", "--", *words]
