"""The messages of watches between a coordinator and the replicas. Tags 106 and 107."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from stormcellar.store.core.messages.base import BATCH_MAX, Key, Message, Natural, Prefix


class Subscribe(Message, frozen=True, tag=106):
    """Asks for the keys that have changed after `position` in the receiver's change log, which is named by
    `session`. The receiver responds at once, and if there are none, again when the first one changes."""

    number: Natural
    prefix: Prefix
    exact: bool
    session: Natural
    position: Natural


class Changed(Message, frozen=True, tag=107):
    """The keys that have changed up to `position`, for the `Subscribe` with this `number`. `has_gap`: the
    sender no longer knows all changes since the position in that request. `has_registers` is false if the
    request was the first of a watch, and the sender has no record of any linearizable key that it covers."""

    number: Natural
    session: Natural
    position: Natural
    keys: Annotated[tuple[Key, ...], Meta(max_length=BATCH_MAX)] = ()
    has_gap: bool = False
    has_registers: bool = True
