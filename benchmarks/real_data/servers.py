"""The processes of a cluster, with their CPU time and memory."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import psutil

POLL_S: Final = 0.2
PATIENCE_S: Final = 3600.0


class PhaseFailed(Exception):
    """A command has failed, a server has exited, or the cluster has made us wait too long."""


class Servers:
    """Servers by name, whose logs are in `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, words: Sequence[str]) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def kill(self, *names: str) -> None:
        for name in names:
            server = self.running.pop(name)
            server.kill()
            server.communicate()

    def close(self) -> None:
        self.kill(*self.running)

    def wait_until(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not is_done():
            for name, server in self.running.items():
                if server.poll() is not None:
                    raise PhaseFailed(f"{name} has exited with the status {server.returncode}")
            if time.monotonic() > deadline:
                raise PhaseFailed(f"the cluster was not ready after {PATIENCE_S:g} s")
            time.sleep(POLL_S)

    def cpu_s(self) -> float:
        """The CPU time so far of this process and all its children, whether they have exited or not."""
        running_s: float = sum([sum(psutil.Process(pid).cpu_times()[:2]) for pid in self._pids().values()])
        return running_s + sum(os.times()[:4])

    def take_peaks_mb(self) -> dict[str, int]:
        """Each server's highest resident memory since the last call, as Linux has recorded it."""
        peaks = {}
        for name, pid in self._pids().items():
            for line in Path(f"/proc/{pid}/status").read_text().splitlines():
                if line.startswith("VmHWM:"):
                    peaks[name] = int(line.split()[1]) >> 10
                    Path(f"/proc/{pid}/clear_refs").write_text("5")
        return peaks

    def _pids(self) -> dict[str, int]:
        return {name: server.pid for name, server in sorted(self.running.items()) if server.poll() is None}
