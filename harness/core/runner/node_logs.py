"""The nodes' logs in a run directory, and their sizes over time.

Logs have no common format for times. So their sizes are noted whenever a fault begins or ends, which is
enough to say which faults were in force when a line was written.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar import known_secrets
from stormcellar.harness.core.records.log_file import blank_out
from stormcellar.harness.core.records.run_dir import RunDir, append_lines


class LogSizes(NamedTuple):
    """The sizes in bytes, by the names of the files, at a time since the start of the run. `is_end` marks the
    moment before the nodes are stopped."""

    at_s: float
    sizes: dict[str, int]
    is_end: bool = False


def logs_of(run: RunDir) -> list[Path]:
    """Includes the files into which Antithesis' SDK has written. The nodes' data are left out."""
    found = [*run.nodes.glob("*.log"), *run.nodes.glob("*.antithesis"), *run.nodes.glob("*/*.log")]
    return sorted(path for path in found if path.parent.name not in ("data", "synced") and path.is_file())


def name_of_log(run: RunDir, log: Path) -> str:
    return log.relative_to(run.nodes).as_posix()


def note_sizes(run: RunDir, at_s: float, is_end: bool = False) -> None:
    with suppress(OSError):
        if sizes := {name_of_log(run, log): log.stat().st_size for log in logs_of(run)}:
            append_lines(run.log_sizes, LogSizes(at_s, sizes, is_end))


def blank_out_secrets(run: RunDir, secret: str) -> None:
    """Overwrites every spelling of the run's own `secret`, and of all other known ones. The logs keep their
    sizes, because the samples refer to those."""
    spellings = {*known_secrets.known_spellings(), *(known_secrets.spellings_of(secret) if secret else ())}
    for log in logs_of(run) if spellings else ():
        with suppress(OSError):
            for spelling in sorted(spellings, key=len, reverse=True):
                blank_out(log, spelling)
