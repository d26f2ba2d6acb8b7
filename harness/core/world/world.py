"""Virtual time: a heap of events, and coroutines that wait for them.

Time does not pass during an event and jumps to the next one afterwards, so a simulated minute costs as much
as its events. Events at the same instant run in the order in which they were scheduled. Events are never
cancelled, as the receiver can ignore a late one at less cost than a search in the heap.

The harness' coroutines run here without trio, whose scheduler is random by design. All randomness of a run
comes from `World.random`, with one stream for each purpose, so that a further draw in one place changes no
other (as in FoundationDB's and turmoil's simulators).
"""

from __future__ import annotations

import hashlib
import random
from collections.abc import Callable, Coroutine, Generator, Sized
from contextvars import copy_context
from heapq import heappop, heappush
from typing import Any, Final, Generic, TypeVar

T = TypeVar("T")

US: Final = 1_000
MS: Final = 1_000_000
SECOND: Final = 1_000_000_000
"""One second, in nanoseconds."""
FOR_EVER: Final = 1 << 63


class SimulationError(Exception):
    """A coroutine awaits an event that can never happen."""


class World:
    """The event loop of a simulation. `now` is the virtual time in nanoseconds since the start, and `events`
    counts the events that have run."""

    def __init__(self, seed: int) -> None:
        self.now = 0
        self.events = 0
        self._seed = seed
        self._scheduled = 0
        self._heap: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._stops_at = 0

    def random(self, name: str) -> random.Random:
        """The random stream `name`, determined by the seed and the name."""
        digest = hashlib.sha256(f"{self._seed}/{name}".encode()).digest()
        return random.Random(int.from_bytes(digest, "big"))

    def at(self, time: int, act: Callable[..., None], *args: Any) -> None:
        """Calls `act(*args)` at `time`, or now if that is in the past."""
        self._scheduled += 1
        heappush(self._heap, (time if time > self.now else self.now, self._scheduled, act, args))

    def quiet_until(self) -> int:
        """The time of the next event, or at which the present run ends."""
        return min(self._heap[0][0], self._stops_at) if self._heap else self._stops_at

    def sleep(self, duration_ns: int) -> Future[None]:
        future: Future[None] = Future(self)
        self.at(self.now + duration_ns, future.resolve, None)
        return future

    def spawn(self, coroutine: Coroutine[Any, Any, T], on_done: Callable[[T], None]) -> None:
        """Runs `coroutine` in the simulation, and passes its result to `on_done`. Its exception ends the
        simulation."""
        _Task(coroutine, on_done).resume()

    def complete(self, coroutine: Coroutine[Any, Any, T], check: Callable[[], None] | None = None) -> T:
        """Runs the simulation until `coroutine` has returned. `check` is called once in each virtual second
        that has events, and changes no history."""
        checked_s = self.now // SECOND
        results: list[T] = []
        self.spawn(coroutine, results.append)
        while not results:
            if not self._heap:
                raise SimulationError(f"{_name(coroutine)} waits for an event that can never happen")
            self.run_until(self._heap[0][0], results)
            if check is not None and self.now // SECOND > checked_s:
                checked_s = self.now // SECOND
                check()
        return results[0]

    def run_until(self, time: int | None, done: Sized = (), events_max: int = FOR_EVER) -> bool:
        """Runs all events up to and including `time` (None: without a limit), or until `done` is not empty.
        False if `events_max` events ran first. Stops only between instants."""
        # Local variables only, as this is the hot loop of the simulator.
        heap, now, events = self._heap, self.now, self.events
        self._stops_at = last = FOR_EVER if time is None else time
        stop_at = events + events_max
        while heap:
            event = heap[0]
            due = event[0]
            if due > now:
                if done or due > last:
                    break
                if events >= stop_at:
                    return False
                self.now = now = due
            heappop(heap)
            self.events = events = events + 1
            event[2](*event[3])
        if done:
            return True
        if time is None:
            raise SimulationError("no event is left, but a result is still awaited")
        self.now = max(now, time)
        return True


class ShuffledWorld(World):
    """A world in which simultaneous events run in a random order, but after the events that caused them."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._ties = self.random("ties")

    def at(self, time: int, act: Callable[..., None], *args: Any) -> None:
        self._scheduled = self._ties.getrandbits(62)
        super().at(time, act, *args)


class Future(Generic[T]):
    """A value that becomes available later, for one awaiting coroutine."""

    __slots__ = ("_error", "_task", "_value", "_world", "done")

    def __init__(self, world: World) -> None:
        self.done = False
        self._world = world
        self._value: T | None = None
        self._error: Exception | None = None
        self._task: _Task | None = None

    def resolve(self, value: T) -> None:
        """Sets the value. Only the first call of `resolve` or `fail` has an effect."""
        if not self.done:
            self._value = value
            self._settle()

    def fail(self, error: Exception) -> None:
        """Raises `error` in the awaiting coroutine."""
        if not self.done:
            self._error = error
            self._settle()

    def _settle(self) -> None:
        self.done = True
        if self._task is not None:
            # Not immediately, as the caller may be in the middle of a change.
            self._world.at(self._world.now, self._task.resume)

    def wake(self, task: _Task) -> None:
        """Resumes `task` when the value is available."""
        if self._task is not None:
            raise SimulationError("a future can be awaited by one coroutine only")
        self._task = task
        if self.done:
            self._settle()

    def __await__(self) -> Generator[Future[T], None, T]:
        if not self.done:
            yield self
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # resolve() has set it


class _Task:
    """A running coroutine. Like a task of trio, it has its own context variables."""

    __slots__ = ("_context", "_coroutine", "_on_done")

    def __init__(self, coroutine: Coroutine[Any, Any, T], on_done: Callable[[T], None]) -> None:
        self._context = copy_context()
        self._coroutine = coroutine
        self._on_done: Callable[[Any], None] = on_done

    def resume(self) -> None:
        try:
            awaited = self._context.run(self._coroutine.send, None)
        except StopIteration as end:
            self._on_done(end.value)
            return
        if not isinstance(awaited, Future):
            self._coroutine.close()
            raise SimulationError(
                f"{_name(self._coroutine)} awaits {awaited!r}; in the simulator a coroutine can await "
                "nothing but the simulated world (no trio, no asyncio)"
            )
        awaited.wake(self)


def _name(coroutine: Coroutine[Any, Any, Any]) -> str:
    return getattr(coroutine, "__qualname__", None) or repr(coroutine)
