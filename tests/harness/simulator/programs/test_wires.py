"""Connections between two simulated hosts, in the cases that one real machine cannot show."""

import pytest

from stormcellar.harness.core.world.world import SECOND
from tests.support.programs.snippets import Machine

pytestmark = pytest.mark.real

SERVER = """
import socket
listener, held = socket.create_server(("", 80)), []
while True:
    held.append(listener.accept()[0])
"""
CLIENT = """
import errno, socket, time
from socket import *
time.sleep(0.1)
sock, began = create_connection(("n2", 80)), time.monotonic()
{setup}
try:
    sock.recv(1)
except OSError as error:
    print(errno.errorcode[error.errno], round(time.monotonic() - began))
"""
KEEPALIVE = """
sock.setsockopt(SOL_SOCKET, SO_KEEPALIVE, 1)
for option, value in ((TCP_KEEPIDLE, 5), (TCP_KEEPINTVL, 2), (TCP_KEEPCNT, 3)):
    sock.setsockopt(IPPROTO_TCP, option, value)
"""
SEND = "time.sleep(3); sock.send(b'x')"
USER_TIMEOUT = f"sock.setsockopt(IPPROTO_TCP, TCP_USER_TIMEOUT, 4200); {SEND}"


@pytest.mark.parametrize(
    ("setup", "peer", "expected"),
    [
        ("", "stays off", ""),
        (KEEPALIVE, "is paused", ""),
        (KEEPALIVE, "stays off", "ETIMEDOUT 11"),
        (KEEPALIVE, "reboots", "ECONNRESET 5"),
        (USER_TIMEOUT, "stays off", "ETIMEDOUT 7"),
        (SEND, "reboots", "ECONNRESET 3"),
    ],
    ids=["no keepalive", "paused", "keepalive", "keepalive and reboot", "user timeout", "send after reboot"],
)
def test_silent_peer(machine, setup, peer, expected):
    other = machine.neighbour()
    other.start(SERVER)
    machine.start(CLIENT.format(setup=setup))
    machine.world.run_until(SECOND)
    other.host.pause() if peer == "is paused" else other.lose_power()
    if peer == "reboots":
        other.start(SERVER)
    machine.world.run_until(60 * SECOND)
    assert machine.output().strip() == expected


def test_writes_are_split_between_frames(machine):
    other = machine.neighbour()
    other.start(
        """
import socket
listener = socket.create_server(("", 80))
while True:
    with listener.accept()[0] as sock:
        print(len(sock.recv(1 << 20)))
"""
    )
    machine.run(
        """
import contextlib, socket, time
for size in [1_000, 20_000] * 30:
    time.sleep(0.1)
    with socket.create_connection(("n2", 80)) as sock, contextlib.suppress(ConnectionError):
        sock.sendall(bytes(size))
        sock.recv(1)
"""
    )
    sizes = [int(line) for line in other.output().split()]
    assert set(sizes[::2]) == {1_000}
    assert {size % 1_448 for size in sizes[1::2]} == {0, 20_000 % 1_448}


def test_port_lingers_after_a_kill(machine):
    other = machine.neighbour()
    other.start(SERVER)
    machine.run(CLIENT.format(setup=""), seconds=1)
    bind = "import socket; socket.socket().bind(('', 80))"
    machine.start(CLIENT.format(setup=""))
    machine.world.run_until(2 * SECOND)
    other.host.kill()
    assert "Address already in use" in other.run(bind)
    machine.world.run_until(70 * SECOND)
    assert other.run(bind) == ""


def test_monotonic_clock_counts_from_boot(machine: Machine):
    code = "import time; print(time.monotonic())"
    first, elsewhere, second = (float(host.run(code)) for host in (machine, machine.neighbour(), machine))
    machine.lose_power()
    assert float(machine.run(code)) < first < second < first + 1
    assert abs(first - elsewhere) > 1
