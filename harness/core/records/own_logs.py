"""The log files that a node has written into its own folder, which is deleted after the run.

They are kept after a failed start, because they often have the only explanation. No checker reads them."""

from __future__ import annotations

import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

SUFFIX: Final = "-log-files.txt"
READING_S: Final = 10.0
_READ: Final = r"""cd "$1" && find . -type f \( -ipath '*log*' -o -name '*.err' -o -name '*.out' \) \
  -exec grep -Iq . {} \; -exec printf '==> %s <==\n' {} \; -exec tail -c 100000 {} \; | head -c 5000000"""


def reading(home: str) -> list[str]:
    """The command that prints the end of each such text file, below its name."""
    return ["sh", "-c", _READ, "sh", home]


def store(logs: Path, node: str, text: bytes) -> None:
    """A full disk is reported by the run's other files."""
    if text:
        with suppress(OSError):
            (logs / f"{node}{SUFFIX}").write_bytes(text)


def keep_here(logs: Path, node: str, home: str) -> None:
    """For a node on this machine."""
    with suppress(OSError, subprocess.SubprocessError):
        store(logs, node, subprocess.run(reading(home), capture_output=True, timeout=READING_S).stdout)
