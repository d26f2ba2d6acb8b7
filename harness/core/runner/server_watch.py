"""Records how the real servers of a run were started, who leads them, what they run, and how their logs grow.

Logs have no common format for times. So their sizes are sampled, which places each line on the timeline.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count
from typing import Final

import msgspec
import trio

from stormcellar.harness.core.interfaces.cluster import Awaited, Cluster, ClusterError, Roles, Timed
from stormcellar.harness.core.interfaces.servers import DescribesServers, ServerSetup
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers, ServerSample
from stormcellar.harness.core.runner.absences import Absences
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.node_logs import blank_out_secrets

LEADERS_S: Final = 1.0
AWAITED_LEADERS_S: Final = 0.1
"""The same while a new leader is awaited."""
HEALTH_S: Final = 4.0
"""For one check of a healed node, which is longer than a call of `healthy` may take."""
HEALTH_POLL_S: Final = 0.05
LOGS_S: Final = 0.2
RELEASES_S: Final = 0.05
PRIMARY: Final = "primary"


class ServerWatch:
    """`secret` returns the random password of the run, which is empty unless the description has used it."""

    def __init__(
        self, cluster: Cluster, run_dir: RunDir, secret: Callable[[], str], masking: Masking | None = None
    ) -> None:
        self.is_over = False
        """Ends the sampling in the simulator, whose tasks cannot be cancelled."""
        self._masking = masking or Masking(secret=secret, is_database=True)
        self._cluster = cluster
        self._run_dir = run_dir
        self._secret = secret
        self._setups: dict[str, ServerSetup] = {}

    def mask(self, text: str) -> str:
        return self._masking.log_line(text)

    async def describe(self, known: dict[str, ServerSetup] | None = None) -> dict[str, ServerSetup]:
        """Returns the setups with their secrets. It only asks the nodes unless they are `known`."""
        if not isinstance(self._cluster, DescribesServers):
            return {}
        setups = known or await self._cluster.server_setups()
        for setup in setups.values():
            self._masking.learn_from(setup)
        self._setups = {node: self._masking.setup(setup) for node, setup in setups.items()}
        return setups

    def note_log_sizes(self, at_s: float, sizes: Mapping[str, int]) -> None:
        append_lines(self._run_dir.server_samples, ServerSample(round(at_s, 3), None, dict(sizes)))

    async def follow(self, began_at: float, elapsed_s: Callable[[], float], absences: Absences) -> None:
        """Samples the servers until it is cancelled, and passes their leaders and health to `absences`."""
        cluster = self._cluster
        async with trio.open_nursery() as nursery:
            if isinstance(cluster, DescribesServers):
                with suppress(ArtifactsError):  # the history reports a full disk
                    encoded = msgspec.json.encode(Servers(began_at, self._setups))
                    write_atomically(self._run_dir.servers, msgspec.json.format(encoded) + b"\n")
                nursery.start_soon(self._follow_logs, cluster, elapsed_s)
                if cluster.releases():
                    nursery.start_soon(self._follow_releases, cluster, elapsed_s)
            if isinstance(cluster, Roles) and PRIMARY in cluster.role_names:
                nursery.start_soon(self._follow_leaders, cluster, absences, elapsed_s, trio.sleep)
            if isinstance(cluster, Awaited):
                nursery.start_soon(self._follow_health, cluster, absences, elapsed_s)

    async def follow_simulated(self, elapsed_s: Callable[[], float], absences: Absences) -> None:
        """Only samples the leaders, because the simulator itself sees the rest."""
        cluster = self._cluster
        if isinstance(cluster, Roles) and isinstance(cluster, Timed) and PRIMARY in cluster.role_names:
            await self._follow_leaders(cluster, absences, elapsed_s, cluster.sleep)

    def mask_logs(self) -> None:
        blank_out_secrets(self._run_dir, self._secret())

    async def _follow_logs(self, cluster: DescribesServers, elapsed_s: Callable[[], float]) -> None:
        before = None
        while True:
            if (sizes := dict(cluster.log_sizes())) != before:
                self.note_log_sizes(elapsed_s(), sizes)
            before = sizes
            await trio.sleep(LOGS_S)

    async def _follow_releases(self, cluster: DescribesServers, elapsed_s: Callable[[], float]) -> None:
        before = None
        while True:
            if (releases := dict(cluster.releases())) != before:
                sample = ServerSample(round(elapsed_s(), 3), releases=releases)
                append_lines(self._run_dir.server_samples, sample)
            before = releases
            await trio.sleep(RELEASES_S)

    async def _follow_leaders(
        self,
        cluster: Roles,
        absences: Absences,
        elapsed_s: Callable[[], float],
        sleep: Callable[[float], Awaitable[object]],
    ) -> None:
        while not self.is_over:
            asked_s, leaders = round(elapsed_s(), 3), None
            with suppress(ClusterError):
                leaders = tuple((await cluster.roles()).get(PRIMARY, ()))
            if self.is_over:
                return
            self._note(ServerSample(asked_s, leaders), absences)
            for waits in count(1):
                await sleep(AWAITED_LEADERS_S)
                if waits * AWAITED_LEADERS_S >= _pause_s(absences, elapsed_s()):
                    break

    async def _follow_health(
        self, cluster: Awaited, absences: Absences, elapsed_s: Callable[[], float]
    ) -> None:
        """Asks each healed node until it is back."""
        checked: set[str] = set()

        async def check(node: str) -> None:
            is_healthy = False
            with suppress(ClusterError):
                is_healthy = not await cluster.until_serving([node], HEALTH_S)
            self._note(ServerSample(round(elapsed_s(), 3), healthy={node: is_healthy}), absences)
            checked.remove(node)

        self._note(ServerSample(0.0, healthy={}), absences)
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(HEALTH_POLL_S)
                for node in absences.expected().keys() - checked:
                    checked.add(node)
                    nursery.start_soon(check, node)

    def _note(self, sample: ServerSample, absences: Absences) -> None:
        append_lines(self._run_dir.server_samples, sample)
        absences.on_sample(sample)


def _pause_s(absences: Absences, now_s: float) -> float:
    """The time between two samples of the leaders, which keeps the error of a failover's length small."""
    if (takeover := absences.awaited) is None:
        is_outdated = absences.has_old_sample or (absences.sampled_ns or 0) < absences.fault_ns
        is_outdated = is_outdated or absences.is_restarting
        is_changing = absences.lacks_leader or absences.leadership.rivals
        has_just_struck = now_s - absences.fault_ns / 1e9 < 3 * LEADERS_S
        return AWAITED_LEADERS_S if is_outdated or (is_changing and has_just_struck) else LEADERS_S
    return min(LEADERS_S, max(AWAITED_LEADERS_S, (now_s - takeover.began_ns / 1e9) / 100))
