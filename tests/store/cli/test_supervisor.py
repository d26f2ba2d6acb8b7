"""The supervisor of `kv lock`, with the test in the place of `kv`. Deadlines are either far away or over, so
the machine's load does not matter."""

from __future__ import annotations

import os
import select
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
import trio

from stormcellar.store.cli import supervisor
from stormcellar.store.cli.program import run_program
from stormcellar.store.client import LeaseLost

pytestmark = pytest.mark.real

STUBBORN = "trap 'echo term' TERM; echo begun; while :; do sleep 1; done"
NOTICE_S = 1000


def give(channel, left_s):
    channel.sendall(f"deadline {time.monotonic() + left_s}\n".encode())


@contextmanager
def supervised(script, left_s=2 * NOTICE_S):
    ours, theirs = socket.socketpair()
    give(ours, left_s)
    words = [supervisor.__file__, str(theirs.fileno()), str(NOTICE_S), "sh", "-c", script, STUBBORN]
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-SP", *words], pass_fds=[theirs.fileno()], stdout=subprocess.PIPE, bufsize=0
        )
    with process, ours:
        yield process, ours


def has_no_writer(pipe):
    while select.select([pipe], [], [], 0)[0]:
        if not pipe.read(100):
            return True
    return False


@pytest.mark.parametrize("script", ['exec sh -c "$0"', 'timeout 600 sh -c "$0"; :', '(setsid sh -c "$0" &)'])
def test_deadline_ends_all_descendants(script):
    """Nobody sends or reads anything at the deadline, as if `kv` were frozen."""
    with supervised(script) as (process, channel):
        assert process.stdout.readline() == b"begun\n"
        give(channel, NOTICE_S + 0.1)
        assert process.stdout.readline() == b"term\n"
        assert process.poll() is None
        give(channel, 0.1)
        assert process.wait() == 0
        assert has_no_writer(process.stdout)


def test_deadline_cuts_grace_short():
    with supervised(STUBBORN) as (process, channel):
        process.stdout.readline()
        channel.sendall(b"end 1000\n")
        assert process.stdout.readline() == b"term\n"
        give(channel, 0.1)
        assert process.wait() == 0
        assert has_no_writer(process.stdout)


def test_late_program_is_not_started():
    with supervised("echo begun", left_s=-1) as (process, _):
        assert process.stdout.read() == b""


async def test_lease_sets_the_deadline(tmp_path, nursery):
    lease = SimpleNamespace(ttl_s=10, held_until=trio.current_time() + 1000)
    os.mkfifo(tmp_path / "begun")

    async def run_out():
        await trio.Path(tmp_path / "begun").read_bytes()
        lease.held_until = trio.current_time() + 0.1

    nursery.start_soon(run_out)
    with pytest.raises(LeaseLost):
        await run_program(["sh", "-c", f"trap '' TERM; : >{tmp_path}/begun; sleep 600"], os.environ, lease)
