"""Decodes the messages of peers. Clients do not import this module, as the decoder takes long to build."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec.msgpack import Decoder

from stormcellar.store.core.messages import (
    AcceptMany,
    Changed,
    CurrentLayout,
    Forward,
    Holds,
    Itemize,
    Itemized,
    Layout,
    List,
    Listed,
    Merge,
    Merged,
    Obtain,
    Obtained,
    PeerMessage,
    PrepareMany,
    Pull,
    Pulled,
    Settle,
    Subscribe,
)
from stormcellar.store.net.wire import WireError, check_body, check_key, decoder

POINTS_MAX: Final = 1 << 18
"""The largest number of points on a ring."""

_decode_message: Callable[[bytes], PeerMessage] = decoder(Decoder(PeerMessage).decode, "a peer's message")


def decode_message(payload: bytes) -> PeerMessage:
    """Refuses messages that are invalid in every state of a node, so that the protocols need no such
    checks."""
    message = _decode_message(payload)
    if "key" in message.__struct_fields__:
        check_key(message.key)  # type: ignore[union-attr]
    elif (check := _CHECKS.get(type(message))) is not None:
        check(message)
    return message


def check_layout(layout: Layout) -> None:
    """Raises `WireError` for a layout that has no valid ring."""
    for what, names in (
        ("owners", [member.name for member in layout.owners]),
        ("next owners", [member.name for member in layout.next or ()]),
        ("voters", layout.voters),
        ("buckets", [bucket.name for bucket in layout.buckets]),
        ("next buckets", [bucket.name for bucket in layout.next_buckets or ()]),
    ):
        if len(set(names)) != len(names):
            raise WireError(f"a layout whose {what} are not distinct")
        if len(names) * layout.vnodes > POINTS_MAX and "buckets" not in what:
            raise WireError(f"a layout of more than {POINTS_MAX} points on the ring")


def _check_keys(keys: Iterable[str]) -> None:
    for key in keys:
        check_key(key)


def _check_work(message: Forward) -> None:
    if not isinstance(message.work, bytes | None):
        check_body(message.work)


_CHECKS: Final[dict[type, Callable[[Any], None]]] = {
    CurrentLayout: lambda message: check_layout(message.layout),
    Forward: _check_work,
    List: lambda message: _check_keys((message.prefix, message.after)),
    Listed: lambda message: _check_keys(message.keys),
    Pull: lambda message: check_key(message.after),
    Pulled: lambda message: _check_keys(
        (message.through, *message.registers, *(key for key, _ in message.data))
    ),
    Holds: lambda message: _check_keys(key for key, _ in message.registers),
    Itemize: lambda message: check_key(message.after),
    Itemized: lambda message: _check_keys(key for key, _ in message.entries),
    Obtain: lambda message: _check_keys(message.keys),
    Obtained: lambda message: _check_keys(key for key, _ in message.data),
    Merge: lambda message: _check_keys(key for key, _ in message.data),
    Merged: lambda message: _check_keys(message.refused),
    PrepareMany: lambda message: _check_keys(message.keys),
    AcceptMany: lambda message: _check_keys(key for key, _ in message.states),
    Subscribe: lambda message: check_key(message.prefix),
    Changed: lambda message: _check_keys(message.keys),
    Settle: lambda message: _check_keys(key for key, _ in (*message.entries, *message.registers)),
}
"""For messages without a single key."""
