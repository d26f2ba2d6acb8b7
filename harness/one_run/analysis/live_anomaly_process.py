"""Starts and reads the process that looks for the first anomaly during a run (`live_anomaly.py`)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

MODULE: Final = "stormcellar.harness.one_run.analysis.live_anomaly"


class Follower:
    """The process. If it cannot be started, `found` returns None."""

    def __init__(self, run_dir: Path) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", MODULE, str(run_dir.resolve())],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError:
            return
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)

    def found(self) -> str | None:
        """A description of the first anomaly, once; otherwise None."""
        if self._process is None or self._process.stdout is None:
            return None
        line = self._process.stdout.readline()
        return line.decode(errors="replace").strip() or None if line else None

    def close(self) -> None:
        if self._process is not None:
            with self._process:  # which closes the pipes, and waits
                self._process.kill()
            self._process = None
