"""Scenes with one connection to one host."""

from __future__ import annotations

import os
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest
import trio

from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError
from stormcellar.harness.hosts.ssh.host import Host
from tests.support.machine import living

TIMEOUT_S: Final = 30


def play(host: Host, scene: Callable[[Connection], Awaitable[None]]) -> None:
    async def main() -> None:
        with trio.fail_after(TIMEOUT_S):
            async with Connection(host) as connection:
                await scene(connection)

    trio.run(main)


def refusal(host: Host, kind: type[RemoteError]) -> str:
    """The message of a failed connection attempt."""
    said: list[str] = []

    async def scene(connection: Connection) -> None:
        with pytest.raises(kind) as refused:
            await connection.connect()
        said.append(str(refused.value))

    play(host, scene)
    assert said[0].startswith(f"{host.name}: ")
    assert "\n" not in said[0]
    return said[0]


class Sleeper:
    """A command with a child; both can be recognised in the process list."""

    def __init__(self) -> None:
        self.seconds = f"{random.randrange(10_000, 99_999)}.{os.getpid()}"
        self.argv = ("sh", "-c", f"sleep {self.seconds} & sleep {self.seconds}")

    def running(self) -> list[int]:
        found = []
        for pid in living():
            with suppress(OSError):
                words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
                if words[:2] == [b"sleep", self.seconds.encode()]:
                    found.append(pid)
        return found

    async def until(self, count: int) -> None:
        while len(self.running()) != count:  # noqa: ASYNC110  # the end of another process causes no event
            await trio.sleep(0.01)
