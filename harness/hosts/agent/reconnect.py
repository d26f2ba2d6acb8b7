"""The reconnect socket: lets a run that lost its SSH connection go on with the same agent.

The harness starts `attach` over a new connection. `attach` passes its own input and output to the agent
through a socket in the state directory that only root can open, and lives as long as the agent uses them. The
agent accepts them only with the token from its `hello`; the newest connection wins. If the agent is gone,
`attach` reports how it ended.
"""

from __future__ import annotations

import array
import hmac
import json
import os
import socket
import struct
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from stormcellar.harness.hosts.agent import controller_address
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.lock import Lock, unshare_mounts
from stormcellar.harness.hosts.agent.undo import undo_entries

SOCKET = "hand.sock"
HANDOVER_LIMIT_S = 1.0
"""For messages that are sent at the same moment."""
END_LIMIT_S = 120.0
"""For an agent that has stopped listening to undo its faults."""
_POLL_S = 0.01
_TOKEN_BYTES_MAX = 256
_YES, _NO = b"y", b"n"


class Channel(NamedTuple):
    """The agent's ends of a conversation. Closing `tie` ends the `attach` process that passed them."""

    source: int
    sink: int
    tie: socket.socket | None = None

    def close(self) -> None:
        os.close(self.source)
        os.close(self.sink)
        if self.tie is not None:
            self.tie.close()


class ReconnectSocket:
    """Accepts reconnections while the agent runs. The caller must hold the state-directory lock."""

    def __init__(self, state_dir: Path, token: str) -> None:
        self._path = state_dir / SOCKET
        self._token = token.encode()
        with suppress(FileNotFoundError):
            self._path.unlink()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        before = os.umask(0o177)
        try:
            self._socket.bind(str(self._path))
        finally:
            os.umask(before)
        self._socket.listen()

    def fileno(self) -> int:
        return self._socket.fileno()

    def accept(self) -> Channel | None:
        """Accepts one connection; returns its channel if it comes from the agent's own run."""
        caller, _ = self._socket.accept()
        caller.settimeout(HANDOVER_LIMIT_S)
        ends: list[int] = []
        with suppress(OSError):
            process, user, _ = struct.unpack(
                "3i", caller.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            )
            token, ends = _received(caller)
            ours = user == os.geteuid() and hmac.compare_digest(token, self._token) and len(ends) == 2
            caller.send(_YES if ours else _NO)
            if ours:
                controller_address.remember(process)
                return Channel(ends[0], ends[1], caller)
        for end in ends:
            os.close(end)
        caller.close()
        return None

    def close(self) -> None:
        with suppress(FileNotFoundError):
            self._path.unlink()
        self._socket.close()


def attach(state_dir: Path) -> int:
    """Reads the token, which is the first line of the input, and nothing beyond it."""
    token = b""
    while (byte := os.read(0, 1)) not in (b"", b"\n"):
        token += byte
    answer = _hand_over(state_dir, token)
    if answer == _NO:
        print(json.dumps({"refused": "the host is in use by another run"}), flush=True)
    elif answer != _YES:
        print(json.dumps(_exit_report(state_dir, token.decode())), flush=True)
    return 0


def _hand_over(state_dir: Path, token: bytes) -> bytes:
    """The agent's answer, returned when it no longer uses the channel; empty if no agent listens."""
    answer = b""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as agent, suppress(OSError):
        agent.connect(str(state_dir / SOCKET))
        agent.sendmsg([token], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [0, 1]))])
        answer = agent.recv(1)
        if answer == _YES:
            agent.recv(1)
    return answer


def _received(caller: socket.socket) -> tuple[bytes, list[int]]:
    ends = array.array("i")
    space = socket.CMSG_SPACE(2 * ends.itemsize)
    token, ancillary, _, _ = caller.recvmsg(_TOKEN_BYTES_MAX, space, socket.MSG_CMSG_CLOEXEC)
    for _, _, content in ancillary:
        ends.frombytes(content[: len(content) - len(content) % ends.itemsize])
    return token, list(ends)


def _exit_report(state_dir: Path, token: str) -> dict[str, Any]:
    """The agent's last words, from its lock file. If there are none, it was killed: undoes its faults
    here."""
    lock = Lock(state_dir)
    if not wait_until(lambda: lock.take() or lock.read().get("token", token) != token, END_LIMIT_S, _POLL_S):
        return {"refused": f"the agent does not end: it has not undone its faults after {END_LIMIT_S:g} s"}
    left = lock.read()
    if left.get("token", token) != token:  # a missing token was lost in a restart of the host
        return {"refused": "another run has used the host since"}
    if "ended" not in left:
        unshare_mounts()  # undo functions must not unmount what others have mounted
        result = undo_entries(state_dir)
        left = {"ended": "its processes were killed, or the host restarted", **result._asdict()}
        lock.write({"token": token, **left})
    return {key: left[key] for key in ("n", "ended", "undone", "failed") if key in left}
