"""The first start of a service, whose programs may get in each other's way.

Many applications create their tables when they start, so two copies collide on an empty database. That is a
bug, but it must not hide the others. So if a program exits, the start is repeated on fresh data, with one
program at a time. If that works, it has also shown that the overlap was the reason.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from stormcellar.checkers.notes import NodeExited, Remark
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow
from stormcellar.harness.core.records.log_file import start_of
from stormcellar.harness.core.runner.crash_loops import exceptions_in
from stormcellar.harness.definitions.database.running_database import RunningDatabase

COLLISION: Final = Cause("start", ("programs collide",))
"""As text, it is also the subject of the `Remark`, and the name that accepts the finding."""
WORKER_START_S: Final = 3.0
"""The least time that a worker gets to itself, because nothing shows when it has finished its start."""


class FirstStart(ABC):
    """A part of a cluster. Implements `NotesCollision`."""

    nodes: tuple[str, ...]
    may_start_again = False
    """It is only set where somebody reports the `collision`."""
    collision: Remark | None = None
    _running_database: RunningDatabase
    _logs: Path

    @abstractmethod
    async def _start_first(self, nodes: tuple[str, ...]) -> None:
        """Starts those of the nodes that are down. Raises `ClusterError` unless they all serve."""

    @abstractmethod
    async def _start_over(self) -> None:
        """Kills all nodes, forgets their exits, and gives them their first data again."""

    @abstractmethod
    def exits(self) -> list[NodeExited]: ...

    @abstractmethod
    def unexpected_deaths(self) -> list[str]: ...

    @abstractmethod
    def now_s(self) -> float: ...

    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    async def _start_all(self) -> None:
        """Starts the prepared nodes. Raises `ClusterError`."""
        self.collision, began_s = None, self.now_s()
        try:
            for group in self._running_database.starting_order(self.nodes):
                await self._start_first(group)
        except (TooSlow, PortTaken):
            raise
        except ClusterError:
            programs = self._rivals()
            failed = next((exit for exit in self.exits() if exit.node in programs), None)
            if failed is None:
                raise
        else:
            return
        account, took_s = self._account(failed), self.now_s() - began_s
        await self._start_over()
        for log in [self._logs / f"{name}.log" for name in programs]:
            log.rename(log.with_suffix(".collided"))  # its errors are not those of the run
        await self._start_in_turn(programs, max(WORKER_START_S, took_s))
        self.collision = Remark(
            str(COLLISION),
            f"{' and '.join(programs)} were started at the same time, and {account}. They all run if they "
            "are started one at a time, so the test continued that way",
        )

    def _rivals(self) -> list[str]:
        """The programs that share a database whose data we can renew. Workers come last."""
        database, nodes = self._running_database.database, self._running_database.nodes
        programs = [node for node in nodes if node.name in self.nodes and node.name not in database.queried]
        if not (self.may_start_again and database.queried and len(programs) > 1):
            return []
        return [node.name for node in sorted(programs, key=lambda node: not database.listens(node))]

    def _account(self, failed: NodeExited) -> str:
        """A server's last line often only says that it gives up, so its first exception says more."""
        exceptions = exceptions_in(start_of(self._logs / f"{failed.node}.log"))
        return f"{failed.node} exited after {exceptions[0]}" if exceptions else failed.account

    async def _start_in_turn(self, programs: Sequence[str], worker_s: float) -> None:
        """Raises `ClusterError` if a program exits even so."""
        running = self._running_database
        workers = [node.name for node in running.nodes if not running.database.listens(node)]
        await self._start_first(tuple([name for name in self.nodes if name not in programs]))
        for name in programs:
            await self._start_first((name,))
            if name in workers:
                await self.sleep(worker_s)
        if deaths := self.unexpected_deaths():
            raise ClusterError(deaths[0])
