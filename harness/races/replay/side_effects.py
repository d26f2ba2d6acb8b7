"""What replays change besides the database: Django's mails, and its caches."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.races.replay.messages import Mail

MAILS: Final = "outbox"


class Effects(NamedTuple):
    caches: bytes
    mails: tuple[Mail, ...] = ()


class SideEffects:
    """Implements `State`. The workers share their caches through a file, which is restored but not
    compared."""

    def __init__(self, caches: Path) -> None:
        self.mails: list[Mail] = []
        self._caches = caches

    def read(self) -> Effects:
        return Effects(self._caches.read_bytes(), tuple(self.mails))

    def changes(self, before: Effects, after: Effects) -> list[Change]:
        numbered = list(enumerate(after.mails, 1))[len(before.mails) :]
        return [Change(MAILS, "new", str(number), mail) for number, mail in numbered]

    def restore(self, contents: Effects, *, shift_ids: bool | Collection[str] = False) -> None:
        self._caches.write_bytes(contents.caches)
        self.mails = list(contents.mails)

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {MAILS: ("recipients", "subject")}

    def expired(self, before: Effects, after: Effects) -> Effects:
        return after._replace(caches=before.caches)

    def is_busy(self) -> bool:
        return False

    def close(self) -> None:
        pass
