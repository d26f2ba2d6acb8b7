"""Removes directories at the end of a run, also if the harness is killed.

A small shell process waits for a pipe from the harness. If the pipe closes without a word, the shell runs
this file, so it imports only the standard library.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

IPC_RMID = 0
TRIES, PAUSE_S = 20, 0.1


class Janitor:
    def __init__(self, *directories: str | Path) -> None:
        self._directories = [Path(each).absolute() for each in directories]
        self._shell = subprocess.Popen(
            [
                "/bin/sh",
                "-c",
                'read word || exec "$@"',
                "sh",
                sys.executable,
                "-I",
                "-S",
                __file__,
                *self._directories,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            start_new_session=True,  # ctrl-C must not reach it
        )

    def clean_up(self) -> None:
        for directory in self._directories:
            remove(directory)
        self._shell.communicate(b"done\n")


def remove(directory: Path) -> None:
    """Tries several times, because the processes that use the directory may still be exiting."""
    for _ in range(TRIES):
        for lock_file in directory.glob("postmaster.pid"):
            _clean_up_after_postgres(lock_file)
        shutil.rmtree(directory, ignore_errors=True)
        if not directory.exists():
            return
        time.sleep(PAUSE_S)


def _clean_up_after_postgres(lock_file: Path) -> None:
    """A PostgreSQL that was killed leaves a segment of shared memory, and its paused children never
    notice."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_server = (process / "exe").readlink().name == "postgres"
            if is_server and (process / "cwd").samefile(lock_file.parent):
                os.kill(int(process.name), signal.SIGKILL)
    with suppress(OSError, IndexError, ValueError):
        key, segment = map(int, lock_file.read_text().splitlines()[6].split())
        rows = [row.split()[:2] for row in Path("/proc/sysvipc/shm").read_text().splitlines()[1:]]
        if [str(ctypes.c_int(key).value), str(segment)] in rows:  # otherwise the number is somebody else's
            ctypes.CDLL(None).shmctl(segment, IPC_RMID, None)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        remove(Path(argument))
