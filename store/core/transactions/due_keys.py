"""The keys that expire next, in a limited amount of memory."""

from __future__ import annotations

from heapq import heappop, heappush
from typing import Final

from stormcellar.store.core.component import NEVER

KEYS_MAX: Final = 50_000
"""The most keys, by their `weight`."""
SHORT_KEY_BYTES: Final = 128


def weight(key: str) -> int:
    """The number of short keys that `key` counts as, so that a limit of keys also limits their memory."""
    return 1 + len(key.encode()) // SHORT_KEY_BYTES


class DueKeys:
    """Keys by the time at which they are due. When there are too many, the later half is dropped, and keys
    that are due as late as those are not taken until `reopen`. So the keys that remain are the next ones."""

    def __init__(self) -> None:
        self._due: dict[str, int] = {}
        self._heap: list[tuple[int, str]] = []
        """The same, and outdated entries."""
        self._weight = 0
        self._dropped_from_ms = NEVER

    def __len__(self) -> int:
        return len(self._due)

    @property
    def next_ms(self) -> int:
        """No key is due before this time."""
        return self._heap[0][0] if self._heap else NEVER

    @property
    def needs_refill(self) -> bool:
        """Whether keys have been dropped, and there is room for many of them again."""
        return self._dropped_from_ms < NEVER and self._weight < KEYS_MAX // 4

    def reopen(self) -> None:
        """Takes keys of any time again. The caller has to add all keys anew."""
        self._dropped_from_ms = NEVER

    def add(self, key: str, due_ms: int) -> None:
        """A key that is already there keeps the earlier of its two times."""
        if due_ms >= min(self._dropped_from_ms, self._due.get(key, NEVER)):
            return
        self._due[key] = due_ms
        heappush(self._heap, (due_ms, key))
        self._weight += weight(key)
        if self._weight > KEYS_MAX:
            self._heap.sort()
            while self._weight > KEYS_MAX // 2:
                self._dropped_from_ms, dropped = self._heap.pop()
                self._weight -= weight(dropped)
            self._due = {key: due_ms for due_ms, key in self._heap if self._due.get(key) == due_ms}

    def take(self, now_ms: int, most: int) -> list[str]:
        """Removes and returns up to `most` keys that are due."""
        taken: list[str] = []
        while len(taken) < most and self.next_ms <= now_ms:
            due_ms, key = heappop(self._heap)
            self._weight -= weight(key)
            if self._due.get(key) == due_ms:
                del self._due[key]
                taken.append(key)
        return taken
