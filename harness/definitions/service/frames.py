"""The messages between clients and a node that holds an object: pickled values, each preceded by its length.

Unpickling can run any code, so a client first sends the node's secret. It is in a file that only the user of
the run can read.
"""

from __future__ import annotations

import pickle
from io import BufferedRWPair
from typing import Any, Final

OBJECT_FILE: Final = "object"
SECRET_FILE: Final = "secret"
"""Files in the node's home directory."""
HEAD_BYTES: Final = 4


def send(stream: BufferedRWPair, value: Any) -> None:
    data = pickle.dumps(value)
    stream.write(len(data).to_bytes(HEAD_BYTES, "little") + data)
    stream.flush()


def receive(stream: BufferedRWPair) -> Any:
    """Raises `ConnectionResetError` at the end of the connection."""
    return pickle.loads(_read(stream, int.from_bytes(_read(stream, HEAD_BYTES), "little")))


def _read(stream: BufferedRWPair, size: int) -> bytes:
    if len(data := stream.read(size)) < size:
        raise ConnectionResetError("the connection was closed without an answer")
    return data
