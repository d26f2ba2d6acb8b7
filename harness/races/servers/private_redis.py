"""The private Redis of a batch, and the keys that a request has found.

Several servers become one, with their database numbers unchanged. If either request changes rows in SQL,
keys that expire count as caches, and are not compared. The order within a list or a stream is ignored,
because two correct requests may queue their jobs in either order. The tests themselves keep their
fakeredis, because they expect each new fake to be empty.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from socket import socket
from typing import Final

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.races.model.messages import Commands
from stormcellar.harness.races.model.statement import REDIS
from stormcellar.harness.races.servers import sockets
from stormcellar.harness.statements.datastores.pairing import paired
from stormcellar.harness.statements.datastores.redis.state import TIMEOUT_S, RedisContents, RedisState

START_S: Final = 60.0
PROGRAMS: Final = ("redis-server", "valkey-server")
NOT_INSTALLED: Final = (
    "the search starts a private Redis, also in the place of fakeredis, but redis-server was not found. "
    "Install it with `apt install redis-server`, `brew install redis` or "
    "`conda install -c conda-forge redis-server`"
)
_OPTIONS: Final = ("--port", "0", "--save", "", "--databases", "256", "--hz", "1")


class PrivateRedis:
    """The Redis of a batch. It only listens on a Unix socket, and stands for every Redis that the tests use.
    `lack` says why it is not running. It is pickled for the process of the tests."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "redis.sock"
        self.lack = NOT_INSTALLED

    @contextmanager
    def running(self, program: str | None) -> Iterator[None]:
        """Keeps it running within the context. This never fails, because most suites need no Redis."""
        if program is None:
            yield
            return
        log = self.path.with_suffix(".log")
        with log.open("w") as output:
            process = subprocess.Popen(
                [program, *_OPTIONS, "--unixsocket", self.path],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self.path.parent,
            )
        try:
            self.lack = ""
            if not self._comes_up(process):
                self.lack = f"the private Redis did not start: {' '.join(log.read_text().splitlines()[-2:])}"
            yield
        finally:
            process.kill()
            process.wait()

    def clear(self) -> None:
        if not self.lack:
            with closing(Keys(self)) as keys:
                keys.load(())

    def _comes_up(self, process: subprocess.Popen[bytes]) -> bool:
        end_s = time.monotonic() + START_S
        while process.poll() is None and time.monotonic() < end_s:
            with suppress(OSError), sockets.connect_unix(self.path, START_S):
                return True
            time.sleep(0.005)
        return False


class Keys(RedisState):
    """The `State` of the private Redis. Keys that expire are left out of `changes` unless it
    `compares_expiring` ones."""

    def __init__(self, redis: PrivateRedis, compares_expiring: bool = True) -> None:
        super().__init__("", 0, REDIS)
        self._path, self._compares_expiring = redis.path, compares_expiring

    def as_commands(self) -> Commands:
        """The commands with which `load` brings the present keys back."""
        commands: list[Sequence[bytes | int]] = []
        for (db, key), value in self.read().items():
            commands += [(b"SELECT", db), (b"RESTORE", key, value.ttl_ms, value.dump, b"REPLACE")]
        return commands

    def load(self, commands: Commands) -> None:
        """Replaces all keys by those that the commands make. Raises `NotRestorable`."""
        self._run([(b"FLUSHALL",), *commands])

    def changes(self, before: RedisContents, after: RedisContents) -> list[Change]:
        """Each element of a list or stream is a row of its own. These are usually queues, in which two
        correct requests may arrive in another order than that of their commits."""
        found: list[Change] = []
        for place in sorted({*before, *after}):
            old, new = ({place: side[place]} if place in side else {} for side in (before, after))
            for change in super().changes(old, new):
                if is_expiring(change) and not self._compares_expiring:
                    continue
                is_queue = all(value.is_sequence for value in (*old.values(), *new.values()))
                found += _by_element(change) if is_queue else [change]
        return found

    def _connect(self) -> socket:
        return sockets.connect_unix(self._path, TIMEOUT_S)


def is_of_redis(change: Change) -> bool:
    return change.table.startswith(f"{REDIS}:")


def is_expiring(change: Change) -> bool:
    return is_of_redis(change) and (change.values or change.before).get("expires") == "yes"


def _by_element(change: Change) -> Iterator[Change]:
    old, new = (json.loads(side.get("value") or "[]") for side in (change.before, change.values))
    for element in list(old):
        if element in new:
            old.remove(element)
            new.remove(element)

    def row(element: str | dict[str, object]) -> tuple[str, dict[str, str | None]]:
        text = element if isinstance(element, str) else json.dumps(element["fields"], ensure_ascii=False)
        return f"{text} in {change.key}", {**(change.values or change.before), "value": text}

    return paired(change.table, map(row, old), map(row, new))
