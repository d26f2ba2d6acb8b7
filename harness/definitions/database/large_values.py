"""The behaviour with which a `Client` stores large values, so that files are rotated and old blocks exist.

The padding is added and removed inside the client, so a history only has the short values.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import shake_128
from typing import Final

from stormcellar.harness.core.interfaces.workload import Garbled
from stormcellar.harness.definitions.database.behaviours import Behaviour, behaviours_of

MARK: Final = " ~padding~ "
SIZED_MARK: Final = " ~size~ "
"""Begins the padding of `--value-size`. The size follows, so that any reader can notice a truncation."""
SHARES: Final = (0, 0, 1 / 64, 1 / 8, 1)
"""The sizes of a padding, as parts of the largest one. They are mixed, so that small values lie between large
ones, and records end at many different places in a block."""


class LargeValues(Behaviour):
    """A `Behaviour` that pads values with up to `size_kib` KiB, and with a quarter of that on average.

    Declare it as in `large_values = LargeValues()`. Then pass each text that you store through the client's
    `padded`, and each one that you get back through `unpadded`. A search always switches it on before it
    damages files, and never for a round at full speed.

    With `--value-size`, the same methods pad every value to exactly that size. `limit_kib` is the largest
    size that the database accepts. A run refuses a larger one, and a search varies the size up to it, or else
    up to `size_kib`."""

    def __init__(
        self, *, size_kib: int = 64, workloads: Sequence[str] = (), limit_kib: int | None = None
    ) -> None:
        if not isinstance(size_kib, int) or size_kib < 1:
            raise ValueError(f"size_kib is {size_kib!r}; allowed: a whole number from 1")
        if limit_kib is not None and (not isinstance(limit_kib, int) or limit_kib < size_kib):
            raise ValueError(
                f"limit_kib is {limit_kib!r}; allowed: a whole number from size_kib ({size_kib})"
            )
        super().__init__(workloads=workloads)
        self.size_kib = size_kib
        self.limit_kib = limit_kib

    def pad(self, text: str) -> str:
        """Equal texts get equal padding, so the database can still compare them."""
        share = SHARES[shake_128(text.encode()).digest(1)[0] % len(SHARES)]
        return f"{text}{MARK}{_padding(text, round(share * self.size_kib * 1024))}" if share else text

    def unpad(self, stored: str) -> str:
        """Raises `Garbled` if the padding is not the one that was written."""
        text, mark, _ = stored.partition(MARK)
        if mark and stored != self.pad(text):
            raise Garbled(f"{text!r:.200} with damaged padding")
        return unpad_sized(text)


def large_values_of(system: object) -> LargeValues | None:
    """The one that the system's client declares."""
    return next((each for each in behaviours_of(system).values() if isinstance(each, LargeValues)), None)


def pad_to(text: str, size: int) -> str:
    """Pads a text to `size` bytes. A text that leaves no room for a padding stays as it is."""
    start = f"{text}{SIZED_MARK}{size} "
    length = size - len(start.encode())
    return text if length < 0 else start + _padding(text, length + 1)[:length]


def unpad_sized(stored: str) -> str:
    """The inverse of `pad_to`. Raises `Garbled` if the padding is not the one that was written."""
    text, mark, _ = stored.partition(SIZED_MARK)
    if mark and stored != pad_to(text, len(stored.encode())):
        raise Garbled(f"{text!r:.200} with damaged padding")
    return text


def _padding(text: str, length: int) -> str:
    """It looks random, because a database may compress its values."""
    return shake_128(text.encode()).hexdigest(length // 2)
