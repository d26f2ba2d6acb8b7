"""The one owner of a node's tracer and logs.

A process can only have one tracer, so faults do not start their own, but ask the node's monitor. The monitor
also knows which part of each log belongs to the present start of its daemon.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from stormcellar.harness.hosts.agent import tracer
from stormcellar.harness.hosts.agent.context import Context, HostError
from stormcellar.harness.hosts.agent.last_words import LastWords, last_output, log_size, read_last_words
from stormcellar.harness.hosts.agent.tracer import Tracer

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


class NodeMonitor:
    """The node has a `tracer` only if the run's faults need one."""

    def __init__(self, context: Context, node: str) -> None:
        self._context = context
        self._node = node
        self._logs: dict[tuple[str, Path], DaemonLog] = {}
        self.tracer: Tracer | None = None

    def log(self, daemon: str, path: Path) -> DaemonLog:
        """Daemons may share a file, but each has its own start in it."""
        return self._logs.setdefault((daemon, path), DaemonLog(path))

    def log_sizes(self) -> dict[str, int]:
        """By path, also for daemons that no longer run."""
        return {str(log.path): log_size(log.path) for log in self._logs.values()}

    def trace(self, data: str, nodes: Sequence[str]) -> None:
        """The node's daemons are traced from their next start on. Raises `HostError`."""
        if self.tracer is None:
            tag = secrets.token_hex(8)
            self._context.undo.add(tracer.KIND, {"node": self._node, "tag": tag})
            self.tracer = Tracer(data, nodes, tag)

    def required_tracer(self) -> Tracer:
        if self.tracer is None:
            raise HostError("its daemons were started without a tracer")
        return self.tracer


def monitor_of(context: Context, node: str) -> NodeMonitor:
    monitors: dict[str, NodeMonitor] = context.state[KIND]
    if node not in monitors:
        monitors[node] = NodeMonitor(context, node)
    return monitors[node]
