"""Opens an SSH connection, through jump hosts if need be, and logs in. Blocking.

This replaces paramiko's `SSHClient`, which tries keys in its own order, and distinguishes a changed host key
from an unknown one only by the text of an exception.
"""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import paramiko
from paramiko.agent import AgentKey
from paramiko.ssh_exception import AuthenticationException, SSHException

from stormcellar.harness.hosts.ssh.errors import (
    ConnectionLost,
    LoginRefused,
    RemoteError,
    Unreachable,
    reason,
)
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.identities import SIGN_LIMIT_S, identities
from stormcellar.harness.hosts.ssh.known_hosts import KnownHosts
from stormcellar.harness.hosts.ssh.proxy_command import ProxySocket

CONNECT_LIMIT_S: Final = 10.0
"""For the socket and the key exchange."""
AUTH_LIMIT_S: Final = 10.0
CHANNEL_LIMIT_S: Final = 10.0
KEEPALIVE_S: Final = 5
RESCUE_LIMIT_S: Final = 3.0
"""For cleaning up over a second channel after a failure on the first."""
SILENCE_LIMIT_S: Final = 20.0
"""A connection is lost if packets stay unacknowledged for so long; keepalives make sure that there are some.
"""
_REFUSED_PAUSE_S: Final = 0.02
_LOG: Final = "stormcellar.harness.hosts.ssh.paramiko"

logging.getLogger(_LOG).addHandler(logging.NullHandler())
logging.getLogger(_LOG).propagate = False


class _Transport(paramiko.Transport):
    """Requests the host's keys in the order of `known`."""

    def __init__(self, sock: Any, known: KnownHosts) -> None:
        super().__init__(sock)
        self._known = known

    @property
    def preferred_keys(self) -> tuple[str, ...]:
        return self._known.preferred(self.get_security_options().key_types)


class _JumpSocket:
    """A channel through a jump host, as a socket. Closing it ends the connection to the jump host."""

    def __init__(self, gate: paramiko.Transport, channel: paramiko.Channel) -> None:
        self._gate = gate
        self._channel = channel

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)

    def close(self) -> None:
        with suppress(EOFError, OSError, SSHException):  # the jump host may be gone
            self._channel.close()
        self._gate.close()


def connect(host: Host, silence_s: float) -> paramiko.Transport:
    """A `silence_s` below `SILENCE_LIMIT_S` replaces it; it covers the way to the first jump host. Raises
    `Unreachable`, `HostKeyError` or `LoginRefused`."""
    known = KnownHosts(host)
    sock = _socket(host, silence_s)
    transport = None
    try:
        transport = _Transport(sock, known)
        known.verify(_greet(transport, host))
        _log_in(transport, host)
        transport.set_keepalive(KEEPALIVE_S)
        return transport
    except BaseException:
        if transport is not None:
            transport.close()
        sock.close()
        raise


def _socket(host: Host, silence_s: float) -> Any:
    try:
        if host.via is not None:
            return _jump(host, host.via, silence_s)
        if host.proxy_command:
            return ProxySocket(host.proxy_command)
        sock = host.dial(host.address, host.port, CONNECT_LIMIT_S)
    except OSError as error:
        raise Unreachable(host.name, f"{_place(host)} does not answer: {reason(error)}") from None
    with suppress(OSError, AttributeError):  # not TCP, or not Linux
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(min(SILENCE_LIMIT_S, silence_s) * 1000)
        )
    return sock


def _jump(host: Host, via: Host, silence_s: float) -> _JumpSocket:
    try:
        gate = connect(via, silence_s)
    except RemoteError as error:
        failure = type(error)(host.name, f"jump host {error}")
        failure.jump_host = error.jump_host or via.name
        raise failure from None
    try:
        place = (host.address, host.port)
        channel = gate.open_channel("direct-tcpip", place, ("127.0.0.1", 0), timeout=CONNECT_LIMIT_S)
        return _JumpSocket(gate, channel)
    except (SSHException, EOFError, OSError) as error:
        gate.close()
        problem = error.text if isinstance(error, paramiko.ChannelException) else reason(error)
        raise Unreachable(
            host.name, f"{_place(host)} does not answer the jump host {via.name}: {problem}"
        ) from None


def open_channel(transport: paramiko.Transport, host: Host, limit_s: float) -> paramiko.Channel:
    """Raises `ConnectionLost`; the host has received no request then. Retries while the server has reached
    its limit of channels, which includes closed ones until their processes are gone."""
    deadline = time.monotonic() + max(0.1, min(limit_s, CHANNEL_LIMIT_S))
    with lost_if_broken(host):
        while True:
            try:
                return transport.open_session(timeout=max(0.1, deadline - time.monotonic()))
            except SSHException:  # its type varies when several channels are refused at once
                if time.monotonic() > deadline or not transport.is_active():
                    raise
            time.sleep(_REFUSED_PAUSE_S)


def end_input(channel: paramiko.Channel) -> None:
    """Ends the channel's input. paramiko's `shutdown_write` may send this after its own reply to the
    channel's end, upon which sshd closes the whole connection. Raises what `lost_if_broken` catches."""
    its: Any = channel
    with its.lock:  # paramiko sends no reply meanwhile
        message = its._send_eof()
        if message is not None:
            its.transport._send_user_message(message)


@contextmanager
def lost_if_broken(host: Host) -> Iterator[None]:
    try:
        yield
    except (SSHException, EOFError, OSError) as error:
        raise ConnectionLost(host.name, f"the connection broke: {reason(error)}") from None


def _greet(transport: paramiko.Transport, host: Host) -> paramiko.PKey:
    """Exchanges keys; returns that of the host."""
    transport.set_log_channel(_LOG)
    transport.banner_timeout = transport.handshake_timeout = CONNECT_LIMIT_S
    try:
        transport.start_client(timeout=CONNECT_LIMIT_S)
        return transport.get_remote_server_key()
    except (SSHException, EOFError, OSError) as error:  # `start_client` returns normally after a timeout
        problem = "timed out" if transport.is_active() else reason(error)
    if isinstance(transport.sock, ProxySocket) and (complaint := transport.sock.complaint()):
        raise Unreachable(host.name, f"ProxyCommand does not reach {_place(host)}: {complaint}")
    raise Unreachable(host.name, f"{_place(host)} did not complete the SSH handshake: {problem}")


def _log_in(transport: paramiko.Transport, host: Host) -> None:
    tried = []
    for name, key in identities(host):
        tried.append(name)
        if key is not None and _accepts(transport, host, key):
            return
    if host.password is not None:
        tried.append("the password")
        if _accepts(transport, host, host.password):
            return
    with_all = ", ".join(tried) or "no key, no agent and no password"
    raise LoginRefused(host.name, f"login refused for {host.user} with {with_all}")


def _accepts(transport: paramiko.Transport, host: Host, proof: paramiko.PKey | str) -> bool:
    limit_s = SIGN_LIMIT_S if isinstance(proof, AgentKey) else AUTH_LIMIT_S
    transport.auth_timeout = limit_s
    began = time.monotonic()
    try:
        if isinstance(proof, str):
            left = transport.auth_password(host.user, proof)
        else:
            left = transport.auth_publickey(host.user, proof)
    except AuthenticationException:
        if time.monotonic() - began >= limit_s:
            raise Unreachable(host.name, f"no answer to the login of {host.user}") from None
        if transport.is_active():
            return False
        raise LoginRefused(
            host.name, f"it closed the connection while {host.user} logged in: too many attempts, or too slow"
        ) from None
    except (SSHException, EOFError, OSError) as error:
        raise Unreachable(host.name, f"the connection broke while logging in: {reason(error)}") from None
    if left:
        raise LoginRefused(
            host.name, f"it asks {host.user} for a second factor, which is not supported: {left[0]}"
        )
    return True


def _place(host: Host) -> str:
    return f"{host.address} port {host.port}"
