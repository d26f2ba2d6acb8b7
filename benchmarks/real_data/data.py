"""The generated keys and values. They are computed when needed, so they take no memory."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterator
from hashlib import shake_128
from typing import Final, NamedTuple

BATCH_KEYS: Final = 1_000
BATCH_BYTES: Final = 1 << 20


class Data(NamedTuple):
    keys: int
    value_bytes: int

    def __str__(self) -> str:
        return f"{self.keys:,} keys of {self.value_bytes:,} bytes"

    def batches(self) -> Iterator[dict[str, bytes]]:
        """All keys with their values, in order."""
        size = max(1, min(BATCH_KEYS, BATCH_BYTES // self.value_bytes))
        for start in range(0, self.keys, size):
            keys = [f"data/{number:09}/value" for number in range(start, min(start + size, self.keys))]
            yield {key: value_of(key, self.value_bytes) for key in keys}


def value_of(key: str, size: int) -> bytes:
    """Random text, which neither storage engine can compress."""
    return b64encode(shake_128(key.encode()).digest(size))[:size]
