"""A history that stays in its file, because a night's events do not fit into the memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import overload

from msgspec.json import Decoder

from stormcellar.checkers.history import Op


class StoredHistory(Sequence[Op]):
    """The events in a file that this release has recorded. A loop reads them one by one, whereas an index or
    a slice loads them all. Half a line at the end is left out, and a missing file has no events, unless it
    `must_exist`."""

    def __init__(self, path: Path, must_exist: bool = False) -> None:
        self.path = path.absolute()
        self._must_exist = must_exist

    def __iter__(self) -> Iterator[Op]:
        return map(Decoder(Op).decode, self._lines())

    def __bool__(self) -> bool:
        return any(self._lines())

    def __len__(self) -> int:
        return self._length

    @overload
    def __getitem__(self, index: int) -> Op: ...
    @overload
    def __getitem__(self, index: slice) -> list[Op]: ...
    def __getitem__(self, index: int | slice) -> Op | list[Op]:
        return self._loaded[index]

    @cached_property
    def _length(self) -> int:
        return sum(1 for _ in self._lines())

    @cached_property
    def _loaded(self) -> list[Op]:
        return list(iter(self))

    def _lines(self) -> Iterator[bytes]:
        if not (self._must_exist or self.path.exists()):
            return
        with self.path.open("rb") as file:
            yield from (line for line in file if line.endswith(b"\n"))
