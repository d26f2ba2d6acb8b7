"""The conditions of the packets that a simulated node sends, modelled after tc's netem, with messages as
packets.

A corrupted message is lost, as a checksum would reject it. A rate limits all messages of the node together,
by their length on the wire.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import astuple, dataclass, fields
from typing import Final

from stormcellar.harness.core.interfaces.cluster import PacketConditions
from stormcellar.harness.core.world.world import MS

BIT_NS: Final = 1_000_000
"""The duration of a bit at 1 kbit/s."""


@dataclass(slots=True)
class PacketCounts:
    """The numbers of messages that were sent, and of those that were lost, corrupted, duplicated or sent
    ahead of delayed ones (`reordered`)."""

    sent: int = 0
    lost: int = 0
    corrupted: int = 0
    duplicated: int = 0
    reordered: int = 0

    @classmethod
    def of(cls, parts: Iterable[PacketCounts]) -> PacketCounts:
        counts = [astuple(part) for part in parts]
        return cls(*map(sum, zip(*counts, strict=True))) if counts else cls()

    def __str__(self) -> str:
        counts = {field.name: getattr(self, field.name) for field in fields(self)}
        affected = [f"{count} {name}" for name, count in counts.items() if count and name != "sent"]
        if not self.sent:
            return "no messages"
        return f"of {self.sent} messages {', '.join(affected) or 'none affected except by delay'}"


class Shaper:
    """Applies conditions to the messages of one node, and counts the effects."""

    def __init__(self, conditions: PacketConditions, rng: random.Random) -> None:
        self.conditions = conditions
        self.counts = PacketCounts()
        self._rng = rng
        self._busy_until = 0

    def copies(self, size_bytes: int, now: int) -> list[int]:
        """The additional delay in ns of each copy of a message that is sent now."""
        conditions, chance, counts = self.conditions, self._rng.random, self.counts
        counts.sent += 1
        queued_ns = self._queued(size_bytes, now)
        if chance() < conditions.loss:
            counts.lost += 1
            return []
        if chance() < conditions.corrupt:
            counts.corrupted += 1
            return []
        late = [queued_ns + self._delay()]
        if chance() < conditions.duplicate:
            counts.duplicated += 1
            late.append(queued_ns + self._delay())
        return late

    def _queued(self, size_bytes: int, now: int) -> int:
        if not self.conditions.rate_kbit:
            return 0
        takes_ns = 8 * size_bytes * BIT_NS // self.conditions.rate_kbit
        self._busy_until = max(self._busy_until, now) + takes_ns
        return self._busy_until - now

    def _delay(self) -> int:
        if self._rng.random() < self.conditions.reorder:
            self.counts.reordered += 1
            return 0
        return round(max(0.0, self._rng.gauss(self.conditions.delay_ms, self.conditions.jitter_ms)) * MS)
