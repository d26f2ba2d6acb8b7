"""`Connection.run` with a real sshd."""

from __future__ import annotations

import os
import random
import signal
from pathlib import Path

import pytest
import trio

from stormcellar.harness.cluster.agent_bundle import inspect_host, this_machine
from stormcellar.harness.hosts.ssh.connection import CHANNELS_MAX, Connection
from stormcellar.harness.hosts.ssh.errors import (
    CommandFailed,
    CommandNotRun,
    CommandTimeout,
    ConnectionLost,
    NoRoot,
    OutputTooLong,
)
from stormcellar.harness.hosts.ssh.remote_command import OUTPUT_BYTES_MAX
from tests.support.remote import Sleeper, play
from tests.support.sshd import Sshd

pytestmark = [pytest.mark.real, pytest.mark.needs("sshd")]


def test_status_and_outputs(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        completed = await connection.run(["sh", "-c", "echo out; echo err >&2; exit 3"], check=False)
        assert (completed.exit, completed.stdout, completed.stderr) == (3, b"out\n", b"err\n")
        with pytest.raises(CommandFailed, match=r"n1: sh -c .* ended with exit status 3: err") as failed:
            await connection.run(["sh", "-c", "echo out; echo err >&2; exit 3"])
        assert failed.value.completed == completed
        with pytest.raises(CommandFailed, match="n1: false ended with exit status 1: no output"):
            await connection.run(["false"])
        killed = await connection.run(["sh", "-c", "kill -SEGV $$"], check=False)
        assert killed.exit == 128 + signal.SIGSEGV
        assert (await connection.run(["/no/such/program"], check=False)).exit == 127

    play(sshd.host, scene)


def test_arguments_arrive_byte_for_byte(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        words = ("", "a b", "'\"$`\\", "é€𝄞", "\udcff", "-n", "a\nb")
        echoed = await connection.run(["printf", r"%s\0", *words])
        assert echoed.stdout == b"".join(word.encode("utf-8", "surrogateescape") + b"\0" for word in words)
        every_byte = bytes(range(256))
        assert (await connection.run(["cat"], stdin=every_byte)).stdout == every_byte

    play(sshd.host, scene)


def test_large_input_and_output(sshd: Sshd) -> None:
    data = random.Random(1).randbytes(5_000_000)

    async def scene(connection: Connection) -> None:
        completed = await connection.run(["tee", "/dev/stderr"], stdin=data)
        assert completed.stdout == data
        assert completed.stderr == data
        assert (await connection.run(["head", "-c", "1"], stdin=data)).stdout == data[:1]  # and reads no more

    play(sshd.host, scene)


def test_endless_output_kills_command(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        with pytest.raises(OutputTooLong, match=f"n1: yes wrote more than {OUTPUT_BYTES_MAX:,} bytes"):
            await connection.run(["yes"])
        assert (await connection.run(["echo", "next"])).text == "next"

    play(sshd.host, scene)


def test_commands_share_bounded_channels(sshd: Sshd) -> None:
    async def one(connection: Connection, number: int) -> None:
        assert (await connection.run(["echo", str(number)])).text == str(number)

    async def scene(connection: Connection) -> None:
        async with trio.open_nursery() as nursery:
            for number in range(6 * CHANNELS_MAX):
                nursery.start_soon(one, connection, number)  # sshd refuses an eleventh channel
        assert sshd.cut_connections() == 1

    play(sshd.host, scene)


def test_timeout_kills_process_group(sshd: Sshd) -> None:
    sleeper = Sleeper()

    async def scene(connection: Connection) -> None:
        with pytest.raises(CommandTimeout, match=r"n1: sh -c .* took more than 0\.5 s"):
            await connection.run(sleeper.argv, timeout_s=0.5)
        await sleeper.until(0)
        assert (await connection.run(["echo", "next"])).text == "next"

    play(sshd.host, scene)


def test_cancellation_kills_process_group(sshd: Sshd) -> None:
    sleeper = Sleeper()

    async def scene(connection: Connection) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connection.run, sleeper.argv)
            await sleeper.until(2)
            nursery.cancel_scope.cancel()
        await sleeper.until(0)
        assert (await connection.run(["echo", "next"])).text == "next"

    play(sshd.host, scene)


def test_cancellation_at_any_time(sshd: Sshd) -> None:
    sleeper = Sleeper()

    async def scene(connection: Connection) -> None:
        await connection.connect()
        for microseconds in (0, 100, 500, 1000, 2000, 4000, 8000, 16000, 32000, 64000):
            with trio.move_on_after(microseconds / 1e6):
                await connection.run(sleeper.argv)
        await sleeper.until(0)
        for _ in range(CHANNELS_MAX):  # and every channel has come back
            assert (await connection.run(["echo", "next"])).text == "next"

    play(sshd.host, scene)


def test_setsid_daemon_survives(sshd: Sshd, tmp_path: Path) -> None:
    sleeper = Sleeper()

    async def scene(connection: Connection) -> None:
        await connection.run(["sh", "-c", f"setsid -f sleep {sleeper.seconds} >{tmp_path}/log 2>&1"])
        await sleeper.until(1)
        os.kill(sleeper.running()[0], signal.SIGKILL)
        await sleeper.until(0)

    play(sshd.host, scene)


def test_host_kills_command_after_loss(own_sshd: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.harness.hosts.ssh.remote_command.BACKSTOP_S", 0.5)
    sleeper = Sleeper()

    async def interrupted(connection: Connection) -> None:
        with pytest.raises(ConnectionLost):
            await connection.run(sleeper.argv, timeout_s=1)

    async def scene(connection: Connection) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(interrupted, connection)
            await sleeper.until(2)
            own_sshd.cut_connections()
        await sleeper.until(0)

    play(own_sshd.host, scene)


@pytest.mark.needs("root", "sudo")
def test_timeout_kills_with_sudo(sshd: Sshd) -> None:
    sleeper = Sleeper()

    async def scene(connection: Connection) -> None:
        assert (await connection.run(["id", "-un"])).text == "sudoer"
        assert (await connection.run(["id", "-un"], sudo=True)).text == "root"
        words = ("a b", "$HOME", "'", "\n")
        assert (await connection.run(["printf", r"%s\0", *words], sudo=True)).stdout.decode() == "\0".join(
            [*words, ""]
        )
        with pytest.raises(CommandTimeout):
            await connection.run(sleeper.argv, sudo=True, timeout_s=0.5)
        await sleeper.until(0)

    play(sshd.host_with(user="sudoer"), scene)


@pytest.mark.needs("root", "sudo")
def test_sudo_is_not_allowed(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        with pytest.raises(NoRoot, match=r"cannot run id: plain needs sudo without a password \(sudo: .*\)$"):
            await connection.run(["id"], sudo=True)

    play(sshd.host_with(user="plain"), scene)


@pytest.mark.needs("root")
def test_nologin_shell(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        with pytest.raises(CommandNotRun, match="cannot run id: the login shell of nologin failed"):
            await connection.run(["id"])

    play(sshd.host_with(user="nologin"), scene)


@pytest.mark.needs("root")
def test_unusual_login_shell(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        for sudo in (False, True):
            with pytest.raises(CommandNotRun) as told:
                await connection.run(["sh", "-c", "true\ntrue"], sudo=sudo)
            assert str(told.value) == (
                "n1: cannot run sh -c 'true true': the login shell of odd failed (odd: no $? here)"
            )
            assert type(told.value) is CommandNotRun

    play(sshd.host_with(user="odd"), scene)


@pytest.mark.needs("root", "sudo")
def test_noisy_login_shell(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        for sudo in (False, True):
            completed = await connection.run(["echo", "mine"], sudo=sudo)
            assert (completed.exit, completed.stdout) == (0, b"mine\n")
            async with await connection.interact(["echo", "mine"], sudo=sudo) as talk:
                assert [await talk.receive(), await talk.receive()] == [b"mine", None]
        assert b"Welcome, too!\n" in (await connection.run(["true"])).stderr
        assert (await inspect_host(connection)).machine == this_machine()

    play(sshd.host_with(user="noisy"), scene)
