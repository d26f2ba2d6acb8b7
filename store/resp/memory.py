"""The memory that all connections of the port share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from stormcellar.store.net.server import SHARE_BYTES
from stormcellar.store.resp.errors import Refused, unavailable

COMMAND_BYTES_MAX: Final = 8 << 20
"""The limit for the arguments of a command or transaction, and again for all that it reads and returns."""
OBJECT_BYTES: Final = 48
"""What Python needs for a string in a list, apart from its content."""


@dataclass(slots=True)
class Memory:
    bytes_max: int
    used: int = 0


class Share:
    """The memory that one connection holds for one `purpose`. It always gets `SHARE_BYTES`, so that small
    commands work whatever other clients do."""

    def __init__(self, memory: Memory, purpose: str) -> None:
        self._memory = memory
        self._purpose = purpose
        self.held = 0

    def take(self, size: int) -> None:
        """Reserves the memory for one more string, or raises `Refused`."""
        size += OBJECT_BYTES
        if self.held + size > COMMAND_BYTES_MAX:
            raise Refused(
                f"UNSUPPORTED {self._purpose} may have at most {COMMAND_BYTES_MAX >> 20} MiB; split it"
            )
        if self.held + size > SHARE_BYTES and self._memory.used + size > self._memory.bytes_max:
            raise unavailable("large requests and responses use all memory of this port")
        self.held += size
        self._memory.used += size

    def resize(self, size: int) -> None:
        self._memory.used += size - self.held
        self.held = size
