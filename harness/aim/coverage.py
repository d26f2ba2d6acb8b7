"""What the aimed search has covered, and the file in which it tells the next command where to continue."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.harness.aim.attempts import Attempt, Rank
from stormcellar.harness.records.atomic_write import write_atomically

FORMAT: Final = 1


class _Unfinished(msgspec.Struct):
    format: int
    done: list[str]


def read_done(path: Path) -> set[str]:
    """The digests of the attempts that earlier commands have made. A file that cannot be read has none, which
    only makes the search begin again."""
    with suppress(OSError, ValueError):
        if (found := msgspec.json.decode(path.read_bytes(), type=_Unfinished)).format == FORMAT:
            return set(found.done)
    return set()


def write_done(path: Path, done: Collection[str]) -> None:
    """Raises `ArtifactsError`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, msgspec.json.encode(_Unfinished(FORMAT, sorted(done))))


def covered(
    attempts: Iterable[Attempt], done: Collection[str], unseen: Collection[tuple[object, ...]] = ()
) -> str:
    """For example, `3 of 3 conflicting pairs (14 holds) and 52 of 60 failures of single steps`. It is empty
    if nothing was planned. `unseen` are the pairs whose holds have not been planned yet."""
    planned = [attempt for attempt in attempts if attempt.rank < Rank.VARIATION]
    held = [it for it in planned if it.part in ("twins", "holds") and it.subject]
    steps = [it for it in planned if it.part == "steps"]
    parts = []
    if held or unseen:
        pairs = {*unseen, *(it.subject for it in held)}
        whole = pairs - {*unseen} - {it.subject for it in held if it.digest not in done}
        holds = counted(sum(it.digest in done for it in held), "hold")
        begun = {it.subject for it in held if it.digest in done} - whole
        partly = f" completely and {len(begun)} in part" * bool(begun)
        parts.append(f"{len(whole)} of {counted(len(pairs), 'conflicting pair')}{partly} ({holds})")
    if steps:
        kinds = {it.subject for it in steps}
        failures = "failure of a single step" if len(kinds) == 1 else "failures of single steps"
        parts.append(f"{len({it.subject for it in steps if it.digest in done})} of {len(kinds)} {failures}")
    if any(it.digest in done and it.rank == Rank.AT_ONCE for it in planned):
        parts.append("each operation twice at once")
    if idle := [it for it in planned if it.part == "idle" and it.digest in done]:
        parts.append(
            f"{sum(turn.pause_ns for it in idle for turn in it.draft.turns) / 1e9:.0f} s of idle time"
        )
    return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))
