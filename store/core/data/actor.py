"""The actor name under which a node counts its own edits.

The events of an actor are numbered, and a number must never be used for two events. So the name contains the
instance id of the data directory, and a generation that increases when records that counted events of this
actor may be lost or given away. Three rules keep the numbers unique:

1. An actor is one instance of a data directory, together with a generation. Its events are durable before any
   other node sees them.
2. A new generation begins whenever a record was unreadable, because the other replicas of that record may
   lack its newest events. One also begins once in every epoch in which records were dropped because their
   keys moved away, and when `kv restore` rewinds the directory.
3. After all replicas have dropped a tombstone, the numbers restart from the clock's microseconds, which are
   above all earlier numbers.
"""

from __future__ import annotations

from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Note

ACTOR: Final = "m/actor"
"""Storage key of (generation, epoch of the layout in which it began)."""
_DIGITS: Final = "0123456789abcdefghijklmnopqrstuvwxyz"


class Actor:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        try:
            self._generation, self._epoch = node.journal.note(ACTOR, (0, 0))
        except DamagedRecord:
            self._generation, self._epoch = node.rng.getrandbits(48), 0  # certainly an unused generation
            node.journal.put(ACTOR, Note((self._generation, 0)))
        self.name = self._make_name()

    def record_lost(self, unreadable: bool) -> None:
        """Take another name, because a record that may count this actor's events is dropped or `unreadable`.
        Once per epoch is enough for dropped records: this node cannot edit their keys before the next one."""
        epoch = self._node.epoch
        if unreadable or epoch != self._epoch:
            sometimes("a replica took another name for its edits")
            self._generation += 1
            self._epoch = epoch
            self._node.journal.put(ACTOR, Note((self._generation, epoch)))
            self.name = self._make_name()

    def _make_name(self) -> str:
        node = self._node
        return f"{node.name[:32]}#{_base36(node.instance_id)}.{_base36(self._generation)}"


def _base36(number: int) -> str:
    digits = ""
    while number or not digits:
        number, digit = divmod(number, 36)
        digits = _DIGITS[digit] + digits
    return digits
