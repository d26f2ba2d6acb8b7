"""The private PostgreSQL on which the tests run again, and on which their requests are replayed."""

from __future__ import annotations

import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from stormcellar.errors import Failed
from stormcellar.harness.cluster.in_process.databases import FUNCTIONS, TEMPLATE
from stormcellar.harness.cluster.in_process.messages import REPLAYS
from stormcellar.harness.datastores.postgres.client import Login, PostgresClient, identifier
from stormcellar.harness.service.servers import Postgres
from stormcellar.harness.systems.node import Node

START_S: Final = 120.0


@contextmanager
def private_postgres(folder: Path) -> Iterator[Login]:
    """Raises `Failed`."""
    server = Postgres(
        fsync=False,
        full_page_writes=False,
        log_connections=False,
        log_min_messages="fatal",
        max_connections=300,
        deadlock_timeout="100ms",
        lock_timeout="20s",
        timezone="UTC",
    )
    with socket.create_server(("127.0.0.1", 0)) as probe:
        node = Node("db", "127.0.0.1", probe.getsockname()[1], str(folder))
    Path(node.data).mkdir()
    login = Login(node.host, node.port, server.user, server.password, REPLAYS)
    for name, text in server.files(node).items():
        (folder / name).write_text(text)
    log = folder / "postgres.log"
    with log.open("w") as output:
        for command in server.prepare(node):
            if subprocess.call(command, stdout=output, stderr=output, cwd=folder):
                raise _not_started(log)
        process = subprocess.Popen(server.command(node), stdout=output, stderr=output, cwd=folder)
    try:
        end_s = time.monotonic() + START_S
        while not _has_started(server, node):
            if process.poll() is not None or time.monotonic() > end_s:
                raise _not_started(log)
            time.sleep(0.02)
        with closing(PostgresClient(login._replace(database=TEMPLATE))) as client:
            client.run(FUNCTIONS)
        yield login
    finally:
        process.send_signal(signal.SIGQUIT)
        process.wait()


def keep_only(login: Login, name: str, source: str = "") -> None:
    """Leaves the server with one database. It is the renamed `source` if that exists, and otherwise empty."""
    with closing(PostgresClient(login._replace(database=TEMPLATE))) as client:
        existing = [
            found for [found] in client.texts("SELECT datname FROM pg_database WHERE NOT datistemplate")
        ]
        for database in existing:
            if database != source:
                client.run(f"DROP DATABASE {identifier(database)} WITH (FORCE)")
        if source in existing:
            client.run(f"ALTER DATABASE {identifier(source)} RENAME TO {identifier(name)}")
        else:
            client.run(f"CREATE DATABASE {identifier(name)}")


def _has_started(server: Postgres, node: Node) -> bool:
    with suppress(OSError):
        return server.has_started(node)
    return False


def _not_started(log: Path) -> Failed:
    return Failed(f"the private PostgreSQL did not start: {' '.join(log.read_text().splitlines()[-3:])}")
