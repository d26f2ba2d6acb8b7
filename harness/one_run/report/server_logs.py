"""The lines of the nodes' logs, each with the time at which the run first saw it."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.escape import without_colours
from stormcellar.harness.core.records.log_file import lines_of
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.node_logs import logs_of, name_of_log

LINE_BYTES_MAX: Final = 8000
"""The rest of a longer line is left to the file."""


class LogLine(NamedTuple):
    """`seen_s` is None for a line from after the last sample, and in a log without samples. Its `text` may
    still contain a password."""

    seen_s: float | None
    text: str


@dataclass(frozen=True)
class TimedLog:
    """The lines of a log, which are read from its file each time. `sizes` are its timed samples."""

    path: Path
    sizes: Sequence[tuple[int, float]]

    def __iter__(self) -> Iterator[LogLine]:
        ends = [size for size, _ in self.sizes]
        # Of a long log on a host, only the end has been fetched.
        offset = max(0, ends[-1] - self.path.stat().st_size) if ends else 0
        is_new_line = True
        for piece in lines_of(self.path, LINE_BYTES_MAX):
            offset += len(piece)
            if is_new_line and (text := without_colours(piece.decode(errors="replace")).rstrip()):
                place = bisect_left(ends, offset)
                yield LogLine(self.sizes[place][1] if place < len(ends) else None, text)
            is_new_line = piece.endswith(b"\n")


def find_logs(run: RunDir, samples: Sequence[ServerSample]) -> dict[str, TimedLog]:
    """Those that have any lines, by their names below `nodes/`."""
    by_time = [(sample.time_s, sample.log_sizes or {}) for sample in samples]
    logs = {}
    for path in logs_of(run):
        name = name_of_log(run, path)
        log = TimedLog(path, [(sampled[name], time_s) for time_s, sampled in by_time if name in sampled])
        if path.suffix == ".log" and any(log):
            logs[name] = log
    return logs


def timed_logs(run: RunDir, samples: Sequence[ServerSample]) -> dict[str, list[LogLine]]:
    """As `find_logs`, but loads the lines, so it is only for short logs."""
    return {name: list(log) for name, log in find_logs(run, samples).items()}
