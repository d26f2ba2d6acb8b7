"""The rounds that a case has played so far, for the progress line of its search.

A case runs in a process of its own, and only returns its result after its last round, which may take minutes.
So it notes each round in a small file beside its folder.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec


class PlayedSoFar(msgspec.Struct, frozen=True):
    rounds: int = 0
    failovers: int = 0


def note_played(folder: Path, played: PlayedSoFar) -> None:
    with suppress(OSError):  # the run itself reports a full disk
        _file_of(folder).write_bytes(msgspec.json.encode(played))


def forget_played(folder: Path) -> None:
    _file_of(folder).unlink(missing_ok=True)


def played_in(folders: Iterable[Path]) -> PlayedSoFar:
    """The sum for the cases with these folders."""
    rounds = failovers = 0
    for folder in folders:
        with suppress(OSError, msgspec.DecodeError):  # it has no round yet, or is just being written
            played = msgspec.json.decode(_file_of(folder).read_bytes(), type=PlayedSoFar)
            rounds, failovers = rounds + played.rounds, failovers + played.failovers
    return PlayedSoFar(rounds, failovers)


def _file_of(folder: Path) -> Path:
    return folder.with_name(f"{folder.name}.played")
