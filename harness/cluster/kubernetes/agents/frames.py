"""The messages between the harness and the agent in one of our pods. Pure."""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Final, NamedTuple

HEADER: Final = struct.Struct("!BII")
CHUNK_BYTES: Final = 65536
WINDOW: Final = 16
"""The chunks of one connection that may be under way in each direction. This keeps a peer that does not read
from filling our memory, and from holding up other connections."""
CREDIT: Final = WINDOW // 2
"""The chunks that one `Kind.CREDIT` confirms."""
IDLE_S: Final = 300.0
"""A pod of ours ends if it has heard nothing from the harness for this long."""


class Kind(IntEnum):
    """The agent returns each `PING`. A `CALL` and its `RESULT` or `ERROR` have the same channel, and so do
    all frames of a connection, from its `OPEN` to its `CLOSE`."""

    PING = 0
    CALL = 1
    RESULT = 2
    ERROR = 3
    OPEN = 4
    DATA = 5
    CREDIT = 6
    CLOSE = 7


class Frame(NamedTuple):
    kind: Kind
    channel: int = 0
    payload: bytes = b""

    def encode(self) -> bytes:
        return HEADER.pack(self.kind, self.channel, len(self.payload)) + self.payload


class Decoder:
    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> list[Frame]:
        """Returns the frames that are now complete. Raises ValueError if the stream has something else."""
        self._buffer += data
        frames = []
        while len(self._buffer) >= HEADER.size:
            number, channel, length = HEADER.unpack_from(self._buffer)
            kind, end = Kind(number), HEADER.size + length
            if len(self._buffer) < end:
                break
            frames.append(Frame(kind, channel, bytes(self._buffer[HEADER.size : end])))
            del self._buffer[:end]
        return frames
