"""Signals for a node's process, also while its disk hangs."""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stormcellar.store.node_process import EXIT_DISK
from stormcellar.store.persistence.files import founding_order
from tests.support.nodes import command, free_ports
from tests.support.runtimes import HUNG_S

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]

HANGING_DISK = """
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang_if(const char *file) {
    while (access(file, F_OK) == 0) {
        close(creat("stuck", 0600));
        usleep(10000);
    }
}

int fsync(int fd) { hang_if("fsync"); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { hang_if("fdatasync"); return syscall(SYS_fdatasync, fd); }
"""
"""A call hangs while the working directory has a file of its name."""
IMPATIENT_NODE = """
import sys
from stormcellar.store import __main__, stopping
stopping.STOP_S, stopping.KILL_S = 0.2, 600
sys.exit(__main__.main(["node", "--config", "n1.toml"]))
"""
HOST = """
import signal, threading
from pathlib import Path
from stormcellar.store.config import load
from stormcellar.store.node_process import serve

def state():
    handlers = [signal.getsignal(number) for number in signal.Signals]
    blocked, timer = signal.pthread_sigmask(signal.SIG_BLOCK, ()), signal.getitimer(signal.ITIMER_REAL)
    threads = [thread.name for thread in threading.enumerate() if "Trio" not in thread.name]
    return handlers, blocked, timer, threads, signal.set_wakeup_fd(-1)

before = state()
assert serve(load(Path("n1.toml")), orphans_end=False) == 0
assert state() == before
"""


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("disk") / "hanging.so"
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-o", path, "-x", "c", "-"], input=HANGING_DISK.encode(), check=True
    )
    return path


class Node:
    def __init__(self, directory: Path, library: Path) -> None:
        self.directory = directory
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self._environment = os.environ | {"LD_PRELOAD": str(library)}
        config = f'name = "n1"\ncluster = "demo"\nlisten = "{self.address}"\ndata = "n1"\n'
        (directory / "n1.toml").write_text(config)
        founding_order(directory / "n1").touch()

    @contextmanager
    def running(self, program: str = IMPATIENT_NODE) -> Iterator[subprocess.Popen[bytes]]:
        words = [sys.executable, "-c", program]
        with (
            open(self.directory / "log", "w") as log,
            subprocess.Popen(words, cwd=self.directory, env=self._environment, stderr=log) as self._process,
        ):
            try:
                yield self._process
            finally:
                self._process.kill()

    def log(self) -> str:
        return (self.directory / "log").read_text()

    def hang(self, *calls: str) -> None:
        for call in calls:
            (self.directory / call).touch()

    def is_stuck(self) -> bool:
        return (self.directory / "stuck").exists()

    def serves(self) -> bool:
        return " serves " in self.log()

    def wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            assert self._process.poll() is None, self.log()
            time.sleep(0.01)


@pytest.fixture
def node(tmp_path: Path, library: Path) -> Node:
    return Node(tmp_path, library)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_disk_hangs_in_commit(node: Node, number: signal.Signals) -> None:
    with node.running() as process:
        node.wait_until(node.serves)
        node.hang("fdatasync")
        with subprocess.Popen(command("put", "k", "v", "--node", node.address)) as writer:
            node.wait_until(node.is_stuck)
            process.send_signal(number)
            assert process.wait(HUNG_S) == EXIT_DISK
    assert writer.returncode == 1
    assert f"ends: {number.name}" in node.log()
    assert "stop-forced" in node.log()


def test_disk_hangs_from_the_start(node: Node) -> None:
    node.hang("fsync", "fdatasync")
    with node.running() as process:
        node.wait_until(node.is_stuck)
        process.terminate()
        assert process.wait(HUNG_S) == EXIT_DISK
    assert "stop-forced" in node.log()


def test_disk_hangs_at_the_end(node: Node) -> None:
    with node.running() as process:
        node.wait_until(node.serves)
        node.hang("fsync", "fdatasync")
        process.terminate()
        assert process.wait(HUNG_S) == EXIT_DISK
    assert "stop-forced" in node.log()


def test_log_hangs_too(node: Node) -> None:
    """The log is a pipe that is full."""
    log = node.directory / "log"
    os.mkfifo(log)
    program = IMPATIENT_NODE.replace("600", "0.5")
    with open(os.open(log, os.O_RDWR | os.O_NONBLOCK), "wb", buffering=0) as pipe:
        while pipe.write(b"."):
            pass
        with node.running(program) as process:
            node.wait_until((node.directory / "n1").exists)
            process.terminate()
            assert process.wait(HUNG_S) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_host_program_outlives_its_node(node: Node, number: signal.Signals) -> None:
    with node.running(HOST) as process:
        node.wait_until(node.serves)
        process.send_signal(number)
        assert process.wait(HUNG_S) == 0, node.log()


def test_hangup_without_certificates(node: Node) -> None:
    node.hang("fsync")
    with node.running() as process:
        node.wait_until(node.is_stuck)
        process.send_signal(signal.SIGHUP)
        (node.directory / "fsync").unlink()
        node.wait_until(lambda: "SIGHUP only reloads certificates" in node.log())
        subprocess.run(command("put", "k", "v", "--node", node.address, "--timeout", "60"), check=True)


def test_signal_for_main_thread_alone(node: Node) -> None:
    with node.running() as process:
        node.wait_until(node.serves)
        assert ctypes.CDLL(None).tgkill(process.pid, process.pid, int(signal.SIGTERM)) == 0
        process.wait(HUNG_S)
    assert "ends: SIGTERM" in node.log()
