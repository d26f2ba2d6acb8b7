"""Gives each job to a free worker of Dask, and to another one if that worker is lost.

Dask could do both by itself, but a job that has waited in its queue, or that it repeats, would begin with
all the time that was left when we sent it, and so overrun the search.

Workers may join at any time. After five minutes without any worker, the search stops, and the same command
continues it.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event, Lock
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from stormcellar.errors import Failed
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.servers.executors.assignment import Deadline
from stormcellar.harness.servers.executors.builds import OtherBuild
from stormcellar.harness.servers.executors.remote import on_worker, pack, unpack_below

JOBS_MAX: Final = 1024
TRIES: Final = 3
"""A job that has lost this many workers probably kills them."""
POLL_S: Final = 0.5
PATIENCE_S: Final = 300.0
"""How long a search waits while its cluster has no worker at all."""

T = TypeVar("T")


class NoWorkers(Failed):
    """The search cannot continue, because it has lost all its workers, or has never had one."""


class Lost(NamedTuple):
    """A job without a result. Either it `is_fatal` to its workers, or the time ran out before another worker
    could play it."""

    is_fatal: bool


class Workers(Protocol):
    def threads(self) -> Mapping[str, int]:
        """The number of jobs that each present worker takes at once, by its address."""

    def submit_to(self, worker: str, function: Callable[..., Any], /, *arguments: Any) -> Future[Any]: ...


class Fleet:
    """The workers of one search. `finished` and `lost` count the jobs of each, and `refused` has the
    reason for each that gets none."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.finished, self.lost = Counter[str](), Counter[str]()
        self.refused: dict[str, str] = {}
        self._clock = clock
        self._workers: Workers | None = None
        self._threads: Mapping[str, int] = {}
        self._asked_s = self._seen_s = clock()
        self._busy = Counter[str]()
        self._lock, self._closed = Lock(), Event()

    @contextmanager
    def serving(self, workers: Workers) -> Iterator[Executor]:
        """Yields the threads in which to call `play`. They give up their jobs at the end of the block."""
        self._workers, self._threads = workers, workers.threads()
        self._closed.clear()
        with ThreadPoolExecutor(JOBS_MAX) as threads:
            try:
                yield threads
            finally:
                self._closed.set()

    @property
    def is_empty(self) -> bool:
        return not self._threads

    def admits(self, running: int) -> bool:
        """One job may always wait for a worker."""
        threads = self._threads
        return not running or running < sum(self._places(each, threads) for each in threads)

    def play(
        self,
        work: Callable[[Deadline, Path], T],
        deadline: Deadline,
        folder: Path,
        inputs: Sequence[Path] = (),
    ) -> T | Lost:
        """Has a worker do the `work`, which reads the `inputs`. Its folders are here when this returns.
        Raises `NoWorkers`, KeyboardInterrupt and the exceptions of the work."""
        assert self._workers is not None
        end_s, files, there = self._clock() + deadline.seconds, pack(inputs), Path(os.path.relpath(folder))
        losses = 0
        while losses < TRIES:
            worker = self._take_place(end_s, deadline.owes_round)
            if worker is None:
                return Lost(is_fatal=False)
            timed = partial(work, deadline._replace(seconds=end_s - self._clock()))
            future = self._workers.submit_to(worker, on_worker, timed, there, files)
            if not self._returns(worker, future):
                losses += 1
            elif not isinstance(future.exception(), OtherBuild):
                result: T
                result, returned = future.result()
                unpack_below(returned, folder.parent)
                return result
        return Lost(is_fatal=True)

    def _places(self, worker: str, threads: Mapping[str, int]) -> int:
        return 0 if worker in self.refused else threads[worker]

    def _take_place(self, end_s: float, owes_round: bool) -> str | None:
        """Waits for a free worker, and prefers the least busy of those that have lost the fewest jobs."""
        while True:
            threads, is_late = self._present(), self._clock() >= end_s
            if threads and threads.keys() <= self.refused.keys():
                raise NoWorkers("the search has stopped, because it has refused each worker of Dask")
            if not threads and (is_late or self._clock() - self._seen_s > PATIENCE_S):
                raise NoWorkers("the search has stopped, because it cannot reach any worker of Dask")
            if is_late and not owes_round:
                return None
            with self._lock:
                if free := [each for each in threads if self._busy[each] < self._places(each, threads)]:
                    worker = min(free, key=lambda each: (self.lost[each], self._busy[each] / threads[each]))
                    self._busy[worker] += 1
                    return worker
            self._closed.wait(POLL_S)

    def _returns(self, worker: str, future: Future[Any]) -> bool:
        """Waits until the job has ended or is lost, and frees its place."""
        while not future.done() and worker in self._present():
            wait([future], POLL_S)
        has_ended = future.done() and not future.cancelled()
        has_returned = has_ended and type(future.exception()).__name__ != "KilledWorker"
        future.cancel()
        with self._lock:
            self._busy[worker] -= 1
            if has_returned and isinstance(future.exception(), OtherBuild):
                self.refused[worker] = str(future.exception())
            else:
                (self.finished if has_returned else self.lost)[worker] += 1
        return has_returned

    def _present(self) -> Mapping[str, int]:
        """Raises KeyboardInterrupt once the search is over."""
        assert self._workers is not None
        if abandonment.is_requested or self._closed.is_set():
            raise KeyboardInterrupt
        with self._lock:
            if self._clock() - self._asked_s >= POLL_S:
                self._threads, self._asked_s = self._workers.threads(), self._clock()
            if self._threads:
                self._seen_s = self._clock()
            return self._threads
