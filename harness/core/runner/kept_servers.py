"""Real servers that outlive their run, so that one start serves many short rounds.

Each round is a run with a directory of its own. It heals its faults as every run does, and the next round
uses other keys, so nothing has to be restored in between.
"""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Final, TypeVar

import trio

from stormcellar.checkers.notes import EarlierFault
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, StartsSlowly
from stormcellar.harness.core.interfaces.servers import FetchesLogs, ServerSetup
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.node_logs import blank_out_secrets, logs_of, name_of_log
from stormcellar.harness.core.runner.pacing import FailoverTimes

OVERLAP_BYTES: Final = 256
"""A log whose last known bytes have changed has been written anew, so a round gets all of it."""

T = TypeVar("T")


class KeptServers:
    """The `cluster` keeps its files in `folder`, and `secret` returns its password. Relays and the
    connections to hosts must keep working between two rounds, so one trio loop lives in a thread until
    `close`. That thread also starts the nodes, so Linux kills them if the harness dies.

    It `is_whole` if the last round has left all nodes running, so that another one may follow."""

    def __init__(self, cluster: Cluster, folder: Path, secret: Callable[[], str] = str) -> None:
        self.cluster = cluster
        self.secret = secret
        self.is_whole = True
        self.setups: dict[str, ServerSetup] = {}
        """How the nodes were started, which only the first round has to ask."""
        self.faults: list[EarlierFault] = []
        """Those of its rounds so far, with their times on the monotonic clock."""
        self.failover_times = FailoverTimes()
        self._folder = RunDir(folder)
        self._is_started = False
        self._handed_out: dict[str, tuple[int, bytes]] = {}
        """For each log, how much of it earlier rounds have got, and the end of that."""
        self._folder.nodes.mkdir(parents=True, exist_ok=True)
        started: Future[trio.lowlevel.TrioToken] = Future()
        self._closed = trio.Event()

        async def live() -> None:
            started.set_result(trio.lowlevel.current_trio_token())
            await self._closed.wait()

        self._thread = threading.Thread(target=trio.run, args=(live,), name="kept servers", daemon=True)
        self._thread.start()
        self._token = started.result()

    def complete(self, work: Callable[[], Awaitable[T]]) -> T:
        """Runs `work` in the cluster's loop, and waits for it."""
        return trio.from_thread.run(work, trio_token=self._token)

    async def begin_round(self) -> None:
        """Starts the nodes for the first round. Raises `ClusterError`."""
        if not self._is_started:
            await self.cluster.setup(self._folder.path)
            self._is_started = True

    async def end_round(self, run_dir: RunDir) -> Mapping[str, int]:
        """Gives the round's directory what the nodes have logged since the round before. Returns the size
        of each whole log. Raises `ClusterError`."""
        cluster = self.cluster
        is_starting = isinstance(cluster, StartsSlowly) and bool(cluster.starting)
        self.is_whole = self._is_started and set(cluster.states().values()) == {"up"} and not is_starting
        if not self._is_started:
            await cluster.teardown()  # which fetches the logs of the failed start
        elif isinstance(cluster, FetchesLogs):
            await cluster.fetch_logs()
        try:
            return self._hand_out_logs(run_dir)
        except OSError as error:
            raise ClusterError(f"the logs cannot be written to {run_dir.nodes}: {error.strerror}") from None

    def close(self) -> None:
        """Stops the nodes. Raises `ClusterError` if something may be left of them."""
        try:
            self.complete(self.cluster.teardown)
        finally:
            self._token.run_sync_soon(self._closed.set)
            self._thread.join()
            blank_out_secrets(self._folder, self.secret())

    def _hand_out_logs(self, run_dir: RunDir) -> dict[str, int]:
        """A line that is still being written is left for the next round, if there is one."""
        for log in logs_of(self._folder):
            name = name_of_log(self._folder, log)
            offset, known = self._handed_out.get(name, (0, b""))
            with log.open("rb") as file:
                file.seek(offset - len(known))
                if file.read(len(known)) != known:
                    offset, known = file.seek(0), b""
                new = file.read()
            if self.is_whole:
                new = new[: new.rfind(b"\n") + 1]
            piece = run_dir.nodes / name
            piece.parent.mkdir(parents=True, exist_ok=True)
            piece.write_bytes(new)
            self._handed_out[name] = offset + len(new), (known + new)[-OVERLAP_BYTES:]
        return {name: size for name, (size, _) in self._handed_out.items()}
