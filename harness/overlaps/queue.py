"""The queue of tries of the aimed search. `pytest --races` has a scheduler of its own."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from heapq import heappop, heappush, heapreplace
from itertools import count
from typing import Generic, TypeVar

T = TypeVar("T")
Priority = tuple[int, ...]
"""The lowest comes first."""


class TryQueue(Generic[T]):
    """Orders tasks by their priority, and equal ones by their arrival. It never drops one.

    A task may lose priority while it waits, for example because another try has been made at its source
    lines. It must not gain any."""

    def __init__(self, priority_of: Callable[[T], Priority]) -> None:
        self._priority_of = priority_of
        self._heap: list[tuple[Priority, int, T]] = []
        self._arrivals = count()

    def __iter__(self) -> Iterator[T]:
        """The waiting tasks, in no particular order."""
        return (task for _, _, task in self._heap)

    def add(self, task: T) -> None:
        heappush(self._heap, (self._priority_of(task), next(self._arrivals), task))

    def first(self) -> T | None:
        """The task that `pop` would return."""
        while self._heap:
            priority, arrival, task = self._heap[0]
            if (present := self._priority_of(task)) == priority:
                return task
            heapreplace(self._heap, (present, arrival, task))
        return None

    def pop(self) -> T | None:
        return None if self.first() is None else heappop(self._heap)[-1]
