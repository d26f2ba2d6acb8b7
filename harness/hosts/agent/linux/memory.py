"""Free memory, according to the kernel and to the control groups of this process."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

PROC = Path("/proc")
GROUPS = Path("/sys/fs/cgroup")
LEFT_FRACTION = 0.15
LEFT_BYTES_MIN = 256 << 20


class Memory(NamedTuple):
    """In bytes, for the tightest limit that applies."""

    total: int
    available: int

    @property
    def spare(self) -> int:
        """The memory that can be taken while `LEFT_FRACTION` of the total, and `LEFT_BYTES_MIN`, stay
        free."""
        return max(0, self.available - max(LEFT_BYTES_MIN, int(self.total * LEFT_FRACTION)))


def memory(proc: Path = PROC, groups: Path = GROUPS) -> Memory:
    figures = _figures(proc / "meminfo")
    found = Memory(figures["MemTotal"] << 10, figures["MemAvailable"] << 10)
    for directory, version in _groups(proc, groups):
        limit_file, used_file, cached_name = _FILES[version]
        limit, used = _number(directory / limit_file), _number(directory / used_file)
        if limit is not None and used is not None and limit < found.total:
            cached = _figures(directory / "memory.stat").get(cached_name, 0)
            found = Memory(limit, max(0, min(found.available, limit - used + cached)))
    return found


_FILES = {
    1: ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
    2: ("memory.max", "memory.current", "inactive_file"),
}
"""By version: the files with the limit and the used memory, and the cached part's name in `memory.stat`."""


def _groups(proc: Path, groups: Path) -> Iterator[tuple[Path, int]]:
    """The directories of this process' control groups and their parents, with the version of each
    hierarchy."""
    for line in (proc / "self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers == "":
            root, version = groups, 2
        elif "memory" in controllers.split(","):
            root, version = groups / "memory", 1
        else:
            continue
        own = Path(path.lstrip("/"))
        for part in (own, *own.parents):
            yield root / part, version


def _figures(path: Path) -> dict[str, int]:
    """Parses lines of a name and a number; empty if the file is missing."""
    try:
        lines = [line.split() for line in path.read_text().splitlines()]
    except OSError:
        return {}
    return {words[0].rstrip(":"): int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}


def _number(path: Path) -> int | None:
    try:
        text = path.read_text().strip()
    except OSError:
        return None
    return int(text) if text.isdigit() else None
