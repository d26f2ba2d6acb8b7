"""Runs one real database server for a test."""

import os
import signal
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from stormcellar import MySQL, Node


class ChosenMySQL(MySQL):
    """MariaDB, unless `.ci/conda` names Oracle's server."""

    def __init__(self, **options):
        super().__init__(program=os.environ.get("STORMCELLAR_TEST_MYSQLD"), **options)


@contextmanager
def running(server):
    with TemporaryDirectory() as home, socket.create_server(("127.0.0.1", 0)) as probe:
        node = Node("db", "127.0.0.1", probe.getsockname()[1], home)
        os.mkdir(node.data)
        for name, text in server.files(node).items():
            Path(home, name).write_text(text)
        for words in server.prepare(node):
            subprocess.run(words, check=True, capture_output=True)
        probe.close()
        with subprocess.Popen(
            server.command(node), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            try:
                wait_for(server, node, process)
                yield node
            finally:
                process.send_signal(signal.SIGKILL if isinstance(server, MySQL) else signal.SIGINT)


def wait_for(server, node, process):
    while process.poll() is None:
        with suppress(OSError):
            if server.has_started(node):
                return
        time.sleep(0.02)
    raise AssertionError("the server has exited")
