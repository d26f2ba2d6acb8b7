"""Takes a cluster through the phases, measures each one, and checks that no write is lost."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from threading import Event
from typing import Final, NamedTuple, Protocol

from benchmarks.real_data.data import Data, value_of
from benchmarks.real_data.servers import Servers

PHASES: Final = ("load", "join", "leave", "rebuild", "dump", "restore")
WRITERS: Final = 2
WRITE_PAUSE_S: Final = 0.1
WRITE_BYTES: Final = 100


class System(Protocol):
    """A cluster that begins with three nodes. It has a method for each phase, which returns when the phase
    has finished, or raises `PhaseFailed`."""

    name: str
    memory_limit_mb: int | None

    def load(self) -> None: ...
    def join(self) -> None: ...
    def leave(self) -> None: ...
    def rebuild(self) -> None: ...
    def dump(self) -> None: ...
    def restore(self) -> None: ...

    def prepare(self, phase: str) -> None:
        """Does what must come before a phase, and is not measured."""

    def put(self, key: str, value: bytes) -> bool:
        """Returns whether the write was acknowledged."""

    def read(self, first: str, last: str) -> dict[str, bytes]:
        """At least the keys from `first` to `last`."""

    def take_false_deaths(self) -> int | None:
        """How often a running node was declared dead since the last call; None if that is not known."""

    def close(self) -> None: ...


class Figures(NamedTuple):
    system: str
    phase: str
    wall_s: float
    cpu_s: float
    peaks_mb: dict[str, int]
    limit_mb: int | None
    acknowledged: int
    failed: int
    lost: int
    false_deaths: int | None

    @property
    def is_sound(self) -> bool:
        fits = self.limit_mb is None or max(self.peaks_mb.values()) <= self.limit_mb
        return fits and not self.lost and not self.false_deaths


class Writes:
    """The writes of the clients during one phase. Each has a key of its own, so none hides a loss."""

    def __init__(self, system: System, phase: str) -> None:
        self._system = system
        self._phase = phase
        self._is_over = Event()
        self.acknowledged: dict[str, bytes] = {}
        self.failed: list[str] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(WRITERS) as threads:
            writers = [threads.submit(self._write, writer) for writer in range(WRITERS)]
            try:
                yield
            finally:
                self._is_over.set()
            for writer in writers:
                writer.result()

    def _write(self, writer: int) -> None:
        for number in count():
            key = f"writes/{self._phase}/{writer}/{number:09}"
            value = value_of(key, WRITE_BYTES)
            if self._system.put(key, value):
                self.acknowledged[key] = value
            else:
                self.failed.append(key)
            if self._is_over.wait(WRITE_PAUSE_S):
                return


def measure(system: System, servers: Servers, data: Data, phases: Collection[str]) -> Iterator[Figures]:
    """The clients' writes are read back after each phase. The loaded keys are only read back at the end of a
    cluster's life, because that takes long, and might repair replicas for the next phase."""
    chosen = [phase for phase in PHASES if phase in phases]
    written: dict[str, dict[str, bytes]] = {}
    for phase in chosen:
        system.prepare(phase)
        if phase == "restore":
            del written["dump"]  # a dump need not contain what was written meanwhile
        writes = Writes(system, phase)
        began_s, began_cpu_s = time.monotonic(), servers.cpu_s()
        with writes.running():
            getattr(system, phase)()
            wall_s, cpu_s = time.monotonic() - began_s, servers.cpu_s() - began_cpu_s
        written[phase] = writes.acknowledged
        lost = sum([_missing(system, batch) for batch in written.values() if batch])
        if phase in ("dump", chosen[-1]):
            lost += sum([_missing(system, batch) for batch in data.batches()])
        yield Figures(
            system.name,
            phase,
            wall_s,
            cpu_s,
            servers.take_peaks_mb(),
            system.memory_limit_mb,
            len(writes.acknowledged),
            len(writes.failed),
            lost,
            system.take_false_deaths(),
        )


def _missing(system: System, expected: Mapping[str, bytes]) -> int:
    found = system.read(min(expected), max(expected))
    return sum([found.get(key) != value for key, value in expected.items()])
