"""The file in which a team accepts the known findings of a journey: one name on each line, and comments that
begin with `#`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from stormcellar.checkers.formats.source import opened
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.definitions.journey.checker import NAME
from stormcellar.harness.definitions.journey.declaration import Journey


def read_accepted(path: Path | None) -> tuple[str, ...]:
    """The causes that the file accepts. It need not exist yet. Raises `HistoryError` if it cannot be read."""
    return tuple([str(Cause(NAME, (name,))) for name in accepted_names(path)])


def accepted_names(path: Path | None) -> tuple[str, ...]:
    if path is None or not path.exists() or not path.stat().st_size:
        return ()
    with opened(path) as source:
        lines = source.file.read().decode(errors="replace").splitlines()
    names = [" ".join(line.partition("#")[0].split()) for line in lines]
    return tuple(filter(None, names))


def advice_on(workload: object, shown: Sequence[Cause | None], alike: Sequence[Cause | None]) -> list[str]:
    """The note that says how to accept the findings, if the workload is a journey. `alike` are those that
    were not shown, because they have the origin of another one."""
    names = _names(shown)
    if not (names and isinstance(workload, Journey)):
        return []
    names += [f"{name}  # another outcome of a finding above" for name in _names(alike) if name not in names]
    file = workload.options.accepted or 'a file that you name with @journey(accepted="accepted.txt")'
    return [f"to accept a finding, add its name to {file}:", *[f"  {name}" for name in names]]


def _names(causes: Sequence[Cause | None]) -> list[str]:
    return list(dict.fromkeys(cause.kinds[0] for cause in causes if cause and cause.checker == NAME))
