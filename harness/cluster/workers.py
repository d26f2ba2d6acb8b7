"""Kills one worker of a node while its parent lives, on the clusters that know their nodes' processes."""

from __future__ import annotations

import re
import shlex
from abc import abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import Evidence, NodeState, listed
from stormcellar.harness.core.runner.deaths import Deaths

APPEAR_S: Final = 1.0
"""How long the fault waits for a worker, because some programs have one only while they run a job."""
REPLACE_S: Final = 2.0
"""How long the healing waits for the parent to replace its worker, or to exit."""
POLL_S: Final = 0.01
NO_WORKERS: Final = "ask for this fault only if a program has child processes, such as gunicorn's workers"

_GUNICORN: Final = r"(^|[ /'])gunicorn( |$)"
_WITH_WORKERS: Final = re.compile(
    rf"{_GUNICORN}|(^|[ /])rqworker( |$)"
    r"|(^|[ /])(celery|rq|rq\.cli) (.* )?worker(-pool)?( |$)(?!.*(solo|threads|gevent|eventlet|SimpleWorker))"
    r"|(^|[ /])(uvicorn|hypercorn|fastapi) (.* )?(--workers|-w)[ =](?!1( |$))"
)


def starts_workers(command: str | Sequence[str]) -> bool:
    """Whether this is the command line of a well-known program that has workers."""
    return bool(_WITH_WORKERS.search(_line(command)))


def needs_runtime_directory(command: str | Sequence[str]) -> bool:
    """Whether the program needs an `XDG_RUNTIME_DIR` of its own. gunicorn puts its control socket there or
    into the home directory, and removes that of any other gunicorn, also the user's."""
    return bool(re.search(_GUNICORN, _line(command)))


def _line(command: str | Sequence[str]) -> str:
    return command if isinstance(command, str) else shlex.join(map(str, command))


def is_helper(words: Sequence[str]) -> bool:
    """Whether this is the command line of a child that `multiprocessing` starts for its own bookkeeping."""
    return any("_tracker import main" in word for word in words)


class WorkerFaults:
    """Implements `Workers`, except for `expects_workers`. The abstract methods are the cluster's part."""

    nodes: tuple[str, ...]
    _deaths: Deaths
    _losses: Mapping[str, int] = {}
    """How many workers each struck node had before."""

    @abstractmethod
    def _workers(self, node: str) -> list[int]:
        """The ids of the workers of a node that is up, in ascending order."""

    @abstractmethod
    async def _kill_worker(self, node: str, pid: int, seed: int) -> bool:
        """Returns whether the worker was there and has been killed."""

    @abstractmethod
    def states(self) -> dict[str, NodeState]: ...
    @abstractmethod
    def now_s(self) -> float: ...
    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...
    @abstractmethod
    async def kill(self, nodes: tuple[str, ...]) -> Evidence: ...
    @abstractmethod
    async def start(self, nodes: tuple[str, ...]) -> Evidence: ...

    async def with_workers(self, nodes: Collection[str]) -> list[str]:
        until_s = self.now_s() + APPEAR_S
        while up := [node for node in nodes if self.states().get(node) == "up"]:
            if (found := [node for node in up if self._present(node)]) or self.now_s() >= until_s:
                return found
            await self.sleep(POLL_S)
        return []

    def _present(self, node: str) -> list[int]:
        return self._workers(node) if self.states().get(node) == "up" else []

    async def kill_workers(self, nodes: tuple[str, ...], seed: int) -> Evidence:
        killed = []
        for node in await self.with_workers(nodes):
            if not (workers := self._present(node)):
                continue
            pid = choice(fork(seed, node), workers)
            self._deaths.strike([node])  # the parent may decide to exit, so that a supervisor restarts it
            self._losses = {**self._losses, node: len(workers)}
            if await self._kill_worker(node, pid, fork(seed, f"moment of {node}")):
                killed.append(f"{node} (pid {pid}, one of {len(workers)})")
        if killed:
            return Evidence(True, f"workers killed: {listed(killed)}")
        are_up = all(self.states().get(node) == "up" for node in nodes)
        detail = f"no worker was running on {listed(nodes)}"
        return Evidence(False, detail, begun=bool(self._losses), remedy=NO_WORKERS if are_up else "")

    async def replace_workers(self) -> Evidence:
        losses, self._losses = self._losses, {}
        until_s = self.now_s() + REPLACE_S
        while any(self._is_short(*lost) for lost in losses.items()) and self.now_s() < until_s:
            await self.sleep(POLL_S)
        details = []
        for node, before in losses.items():
            if node in self._deaths:
                await self.kill((node,))  # its other programs
                details.append(f"{node} exited after losing its worker; {(await self.start((node,))).detail}")
            elif self.states().get(node) != "down":
                self._deaths.recovered([node])
                details.append(f"{node} has {len(self._workers(node))} of {before} workers")
        return Evidence(False, "; ".join(details))

    def _is_short(self, node: str, before: int) -> bool:
        is_up = self.states().get(node) == "up" and node not in self._deaths
        return is_up and len(self._workers(node)) < before
