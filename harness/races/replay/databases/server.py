"""A private database that is a server, which only lives as long as its batch."""

from __future__ import annotations

import signal
import socket
import subprocess
import time
from abc import abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar, Final, TypeVar

from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.service.servers import SqlServer
from stormcellar.harness.races.replay.databases.base import (
    REPLAYS,
    PrivateDatabase,
)
from stormcellar.harness.statements.datastores.base import Login

START_S: Final = 120.0
_OF_ANOTHER_SERVER: Final = (
    "ssl",
    "hostaddr",
    "service",
    "dsn",
    "db",
    "database",
    "passwd",
    "channel_binding",
    "unix_sock",
    "read_default",
)
"""The beginnings of the options with which a driver would look for the developer's server."""

C = TypeVar("C")


class PrivateServer(PrivateDatabase[C]):
    programs_advice: ClassVar[str]
    stop_signal: ClassVar[signal.Signals]
    login: Login

    @classmethod
    @abstractmethod
    def server(cls) -> SqlServer:
        """Raises ValueError."""

    @classmethod
    def check_programs(cls) -> None:
        try:
            cls.server()
        except ValueError:
            raise InvalidInput(
                f"the search for races starts a private {cls.title}, but its programs were not found. "
                f"Install them with {cls.programs_advice}, or add their folder to PATH. "
                "If production uses SQLite, pass --races-db sqlite instead"
            ) from None

    @contextmanager
    def running(self) -> Iterator[None]:
        server, folder = self.server(), self.folder
        with socket.create_server(("127.0.0.1", 0)) as probe:
            node = Node("db", "127.0.0.1", probe.getsockname()[1], str(folder))
        Path(node.data).mkdir()
        self.address = node.host, node.port
        self.login = Login(node.host, node.port, server.user, server.password, REPLAYS)
        for name, text in server.files(node).items():
            (folder / name).write_text(text)
        log = folder / "server.log"
        with log.open("w") as output:
            around: dict[str, Any] = {
                "stdin": subprocess.DEVNULL,
                "stdout": output,
                "stderr": output,
                "cwd": folder,
            }
            for command in server.prepare(node):
                if subprocess.call(command, **around):
                    raise self._not_started(log)
            process = subprocess.Popen(server.command(node), **around)
        try:
            end_s = time.monotonic() + START_S
            while not _has_started(server, node):
                if process.poll() is not None or time.monotonic() > end_s:
                    raise self._not_started(log)
                time.sleep(0.02)
            yield
        finally:
            process.send_signal(self.stop_signal)
            process.wait()

    def django_settings(self, name: str) -> dict[str, Any]:
        host, port, user, password, _ = self.login
        return {"HOST": host, "PORT": port, "USER": user, "PASSWORD": password, "NAME": name}

    def _with_login(self, options: dict[str, Any]) -> dict[str, Any]:
        host, port, user, password, _ = self.login
        kept = {key: value for key, value in options.items() if not key.startswith(_OF_ANOTHER_SERVER)}
        return kept | {"host": host, "port": port, "user": user, "password": password}

    def _not_started(self, log: Path) -> Failed:
        return Failed(
            f"the private {self.title} did not start: {' '.join(log.read_text().splitlines()[-3:])}"
        )


def _has_started(server: SqlServer, node: Node) -> bool:
    with suppress(OSError):
        return server.has_started(node)
    return False
