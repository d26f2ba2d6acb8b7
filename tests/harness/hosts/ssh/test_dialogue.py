"""`Connection.interact` with a real sshd."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
import trio

from stormcellar.harness.hosts.ssh import remote_command
from stormcellar.harness.hosts.ssh.connection import CHANNELS_MAX, Connection
from stormcellar.harness.hosts.ssh.errors import (
    CommandFailed,
    CommandNotRun,
    ConnectionLost,
    OutputTooLong,
    Unreachable,
)
from stormcellar.harness.hosts.ssh.remote_command import OUTPUT_BYTES_MAX
from tests.support.remote import Sleeper, play
from tests.support.sshd import Sshd

pytestmark = [pytest.mark.real, pytest.mark.needs("sshd")]


def test_lines_in_both_directions(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        async with await connection.interact(["cat"]) as cat:
            for line in (b"", b"one", "zwölf".encode(), b"\xff\0", b"x" * 1_000_000):
                await cat.send(line)
                assert await cat.receive() == line
            await cat.send(b"first\nsecond")
            assert [await cat.receive(), await cat.receive()] == [b"first", b"second"]

    play(sshd.host, scene)


def test_concurrent_requests_in_dialogue(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        async with await connection.interact(["cat"]) as cat:
            wanted = {(f"{i} " * 5000).encode() for i in range(20)}
            async with trio.open_nursery() as nursery:
                for line in wanted:
                    nursery.start_soon(cat.send, line)
            assert {await cat.receive() for _ in wanted} == wanted

    play(sshd.host, scene)


def test_end_after_last_line(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        async with await connection.interact(["sh", "-c", "echo out; exit 0"]) as well:
            assert [await well.receive(), await well.receive(), await well.receive()] == [b"out", None, None]
        async with await connection.interact(["sh", "-c", "echo out; echo why >&2; exit 3"]) as badly:
            assert await badly.receive() == b"out"
            for _ in range(2):
                with pytest.raises(CommandFailed, match=r"n1: sh -c .* ended with exit status 3: why"):
                    await badly.receive()
        async with await connection.interact(["/no/such/program"]) as missing:
            with pytest.raises(CommandFailed, match="exit status 127"):
                await missing.receive()

    play(sshd.host, scene)


@pytest.mark.needs("root", "sudo")
def test_dialogue_with_sudo(sshd: Sshd) -> None:
    async def root(connection: Connection) -> None:
        async with await connection.interact(["sh", "-c", "id -u; cat"], sudo=True) as talking:
            assert await talking.receive() == b"0"
            await talking.send(b"hello")
            assert await talking.receive() == b"hello"

    async def not_allowed(connection: Connection) -> None:
        async with await connection.interact(["cat"], sudo=True) as talking:
            with pytest.raises(CommandNotRun, match=r"n1: cannot run cat: plain needs sudo"):
                await talking.receive()

    play(sshd.host_with(user="sudoer"), root)
    play(sshd.host_with(user="plain", password="open sesame"), not_allowed)


def test_close_kills_process_group(sshd: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_command, "LEAVE_S", 0.2)
    stays, goes = Sleeper(), Sleeper()

    async def scene(connection: Connection) -> None:
        words = f"setsid sleep {stays.seconds} </dev/null >/dev/null 2>&1 & exec sleep {goes.seconds}"
        async with await connection.interact(["sh", "-c", words]):
            await goes.until(1)
            await stays.until(1)
        await goes.until(0)
        (daemon,) = stays.running()
        os.kill(daemon, signal.SIGKILL)

    play(sshd.host, scene)


def test_lost_connection_after_last_line(own_sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        talking = await connection.interact(["sh", "-c", "echo last; cat"])
        assert await talking.receive() == b"last"
        assert own_sshd.cut_connections() > 0
        with pytest.raises(ConnectionLost, match="n1: the connection ended while sh -c"):
            await talking.receive()
        with pytest.raises(ConnectionLost):
            await talking.send(b"anybody?")
        await talking.aclose()
        async with await connection.interact(["cat"]) as again:
            await again.send(b"here")
            assert await again.receive() == b"here"

    play(own_sshd.host, scene)


def test_dialogue_ends_with_connection(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        talking = await connection.interact(["cat"])
        await connection.aclose()
        with pytest.raises(ConnectionLost):
            await talking.receive()
        await talking.aclose()

    play(sshd.host, scene)


def test_dialogue_occupies_one_channel(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        talks = [await connection.interact(["cat"]) for _ in range(CHANNELS_MAX)]
        with trio.move_on_after(0.1) as waiting:
            await connection.run(["true"])
        assert waiting.cancelled_caught
        for talking in talks:
            await talking.aclose()
            await talking.aclose()
        for _ in range(CHANNELS_MAX + 1):
            async with await connection.interact(["true"]):
                pass
        await connection.run(["true"])

    play(sshd.host, scene)


def test_unread_output_is_limited(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        for what in ("yes", "yes | tr -d '\\n'"):
            async with await connection.interact(["sh", "-c", what]) as talking:
                with pytest.raises(
                    OutputTooLong, match=rf"n1: .* wrote more than {OUTPUT_BYTES_MAX:,} bytes"
                ):
                    await until_end(talking)

    async def until_end(talking: remote_command.RemoteCommand) -> None:
        await talking._over.wait()
        while await talking.receive() is not None:
            pass

    play(sshd.host, scene)


def test_cancelled_receive_loses_no_line(sshd: Sshd, tmp_path: Path) -> None:
    async def scene(connection: Connection) -> None:
        async with await connection.interact(["cat"]) as cat:
            with trio.move_on_after(0.05):
                await cat.receive()
            await cat.send(b"late")
            assert await cat.receive() == b"late"

    play(sshd.host, scene)


def test_unreachable_host_fails_at_once(own_sshd: Sshd) -> None:
    host = own_sshd.host
    own_sshd.stop()

    async def scene(connection: Connection) -> None:
        with pytest.raises(Unreachable, match=r"n1: 127\.0\.0\.1 port .* does not answer"):
            await connection.interact(["cat"])

    play(host, scene)
