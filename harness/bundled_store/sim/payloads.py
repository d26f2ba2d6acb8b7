"""The store's messages and records in words, with their ballots and values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict

from stormcellar.harness.statements.node_steps import SYNC, Payload
from stormcellar.harness.statements.peer_wire import as_name
from stormcellar.store.core.machine import Persist
from stormcellar.store.core.messages import Cell, PeerAnswer, PeerMessage, Register, Traced

ITEMS_MAX: Final = 4
CHARS_MAX: Final = 40
_BOOKKEEPING: Final = frozenset({"rid", "epoch", "bytes_max", "dead_since", "session"})
_BALLOTS: Final = frozenset({"ballot", "accepted", "promised", "next", "promise"})


class PeerPayload(Payload):
    is_routine = True  # the store has no elections

    def __init__(self, message: PeerMessage) -> None:
        self._message = message = message.message if isinstance(message, Traced) else message
        self.call = getattr(message, "rid", None)
        self.is_reply = isinstance(message, PeerAnswer)

    @property
    def name(self) -> str:
        return type(self._message).__name__

    @property
    def text(self) -> str:
        return f"{self.name} {_fields(self._message)}".strip()


class CommitPayload(Payload):
    """Is named by the family of its first record."""

    def __init__(self, batch: Sequence[Persist]) -> None:
        self._batch = batch

    @property
    def name(self) -> str:
        return SYNC + as_name(self._batch[0].key.partition("/")[0])

    @property
    def text(self) -> str:
        return "stores " + "; ".join(f"{each.key} {_shown(each.record)}" for each in self._batch)


def _fields(struct: Struct) -> str:
    words = []
    for name, value in asdict(struct).items():
        if name == "key":
            words.append(str(value))
        elif name in _BALLOTS and isinstance(value, tuple):
            words.append(f"{name}={value[0]}.{value[1]}" if value[0] else f"{name}=none")
        elif name in ("state", "record"):
            words.append(_shown(value) if value else "value=nil")
        elif value and name not in _BOOKKEEPING:
            words.append(f"{name}={_shown(value)}")
    return " ".join(words)


def _shown(value: Any) -> str:
    match value:
        case None:
            return "nil"
        case bytes():
            return ("..." if len(value) > CHARS_MAX else "") + repr(value[-CHARS_MAX:])[2:-1]
        case Register(lock=None) | Cell():
            return f"value={_shown(value.value)}"
        case Register():
            return f"value={_shown(value.value)} lock={_shown(value.lock)}"
        case Struct():
            return f"({_fields(value)})"
        case dict():
            return _shown(tuple(value.items()))
        case tuple() | list():
            return f"[{', '.join(map(_shown, value[:ITEMS_MAX]))}{', ...' if len(value) > ITEMS_MAX else ''}]"
    return str(value)
