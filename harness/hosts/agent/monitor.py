"""The one owner of a node's tracers and logs.

A process can only have one tracer, so faults do not start their own, but ask the node's monitor. The monitor
also knows which part of each log belongs to the present start of its daemon.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, NamedTuple

from stormcellar.harness.hosts.agent.context import Context, HostError
from stormcellar.harness.hosts.agent.last_words import LastWords, last_output, log_size, read_last_words
from stormcellar.harness.hosts.agent.tracer import Tracer, tracer_of

KIND = "monitor"


@dataclass
class DaemonLog:
    """The output of a daemon's present start begins at the byte `start`. Its last words begin at `stop_start`
    once it has been told to stop."""

    path: Path
    start: int = 0
    stop_start: int = 0

    def open(self) -> BinaryIO:
        """Opens the file for a new start of the daemon."""
        self.path.parent.mkdir(parents=True, exist_ok=True)
        output = self.path.open("ab")
        os.fchmod(output.fileno(), 0o600)  # it may contain secrets
        self.start, self.stop_start = output.seek(0, os.SEEK_END), 0
        return output

    def note_stop(self) -> None:
        self.stop_start = log_size(self.path)

    def last_output(self) -> str:
        return last_output(self.path, self.start)

    def last_words(self) -> LastWords:
        return read_last_words(self.path, self.stop_start or self.start)


class Traced(NamedTuple):
    """The processes that were traced until the end, and the duration of each of their syncs."""

    pids: list[int]
    took_ms: list[float]


class NodeMonitor:
    """Each tracer serves a `purpose`, which is a word that its fault chooses."""

    def __init__(self, context: Context, node: str) -> None:
        self._context = context
        self._node = node
        self._logs: dict[tuple[str, Path], DaemonLog] = {}
        self._tracers: dict[str, list[Tracer]] = {}

    def log(self, daemon: str, path: Path) -> DaemonLog:
        """Daemons may share a file, but each has its own start in it."""
        return self._logs.setdefault((daemon, path), DaemonLog(path))

    def log_sizes(self) -> dict[str, int]:
        """By path, also for daemons that no longer run."""
        return {str(log.path): log_size(log.path) for log in self._logs.values()}

    def trace(
        self, purpose: str, find_pids: Callable[[], list[int]], delay_ms: float, spared: int = 0
    ) -> list[int]:
        """Delays the syncs of those processes that have no tracer yet, except for the first `spared` ones of
        each thread. Returns these processes. Raises `HostError`."""
        for last in (False, False, True):  # a process that is ending, or executing another program, refuses
            free = [pid for pid in find_pids() if tracer_of(pid) == 0]
            if not free:
                break
            tracer = Tracer(self._context, self._node, free, delay_ms, spared)
            try:
                tracer.pids = tracer.attached()
            except HostError:
                self._context.undo.done(tracer.n)
                if last:
                    raise
            else:
                self._tracers.setdefault(purpose, []).append(tracer)
                return tracer.pids
        return []

    def unfinished_syncs(self, purpose: str) -> int:
        return sum(tracer.unfinished() for tracer in self._tracers.get(purpose, ()))

    def detach_all(self) -> None:
        """Frees the processes for another purpose. What was measured is kept for `release`."""
        for tracers in self._tracers.values():
            for tracer in tracers:
                tracer.end()

    def release(self, purpose: str) -> Traced:
        """Ends the tracers that serve this purpose."""
        traced = Traced([], [])
        for tracer in self._tracers.pop(purpose, ()):
            traced.pids.extend(tracer.still_traced())
            traced.took_ms.extend(tracer.end())
            self._context.undo.done(tracer.n)
        return traced


def monitor_of(context: Context, node: str) -> NodeMonitor:
    monitors: dict[str, NodeMonitor] = context.state[KIND]
    if node not in monitors:
        monitors[node] = NodeMonitor(context, node)
    return monitors[node]
