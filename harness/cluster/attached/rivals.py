"""Takes back our start of a former leader if that node then leads beside its successor.

A manager such as repmgrd promotes a standby, but never demotes the old primary. A real crash would leave one
primary and one stopped server there, so the second primary is our doing. We cannot know beforehand whether
anybody will demote the node, so we start it, watch it, and stop it again if nobody does.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from stormcellar.checkers.notes import Departure
from stormcellar.harness.cluster.attached.nodes import AttachedNodes
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed
from stormcellar.harness.core.runner.absences import shards_of

DEMOTION_S: Final = 25.0
"""How long a node may lead beside its successor. Sentinel asks for a node's role every ten seconds, and only
demotes it after the second response, so this allows for one more."""
PROMOTION_S: Final = 3.0
"""How long a node is watched while it leads alone, because a promotion may have been under way when we
started it. After a longer time, we would blame our start for the failover of the next incident."""
RECOVERY_S: Final = 60.0
"""How long after its start the end of a drill waits for a node that neither leads nor serves."""
POLL_S: Final = 0.25


@dataclass
class Returned:
    """A former leader that we have started at `started_s`. Its `heirs` could have taken over from it.

    It was first seen to lead beside one of them at `rival_since_s`, and `is_rival` if it still did when we
    last asked. Since `calm_since_s`, it has served without a rival."""

    heirs: Sequence[str]
    started_s: float
    is_rival: bool = False
    rival_since_s: float | None = None
    calm_since_s: float | None = None


class Rivals:
    """`leaders` asks the nodes who leads, and `serves` whether one of them is healthy. The nodes belong to
    the `shards` in turn."""

    def __init__(
        self,
        nodes: AttachedNodes,
        shards: int,
        leaders: Callable[[], Awaitable[Sequence[str]]],
        serves: Callable[[str], Awaitable[bool]],
    ) -> None:
        self.taken_back: list[Departure] = []
        self._nodes = nodes
        self._shards = shards
        self._leaders = leaders
        self._serves = serves
        self._heirs: dict[str, list[str]] = {}
        """For each leader that we have ended and not started yet."""
        self._returned: dict[str, Returned] = {}
        self._errors: list[str] = []
        self._watched: trio.Event | None = None
        """Set at the end of the present watch, which is never cancelled."""
        self._is_finishing = False

    def before_end(self, names: Collection[str], leaders: Collection[str]) -> None:
        """Called before a fault ends these nodes, with the `leaders` that were last named.

        A node that is away now is no heir, because it may be an earlier leader with older data. And a node
        that shares its role already has no heirs, because some systems have several leaders by design."""
        for name in names:
            shard = shards_of([name], self._nodes.names, self._shards)
            if set(shard).intersection(leaders) == {name}:
                self._heirs[name] = [peer for peer in self._nodes.in_state(shard, "up") if peer not in names]

    def after_start(self) -> None:
        """Begins to watch the former leaders that we have just started."""
        for name in self._heirs.keys() - self._nodes.ended:
            heirs = self._heirs.pop(name)
            if heirs and self._nodes.is_our_start(name):
                self._returned[name] = Returned(heirs, trio.current_time())
        if self._returned and self._watched is None:
            self._watched = trio.Event()
            trio.lowlevel.spawn_system_task(self._watch, self._watched)

    async def finish(self) -> None:
        """Returns once each of our starts has been kept or taken back. It starts what is still down, because
        nobody would watch a node that the undo log starts. Raises `ClusterError`."""
        try:
            if self._heirs:
                await self._nodes.start(sorted(self._nodes.ended))
        finally:
            self.after_start()
            self._heirs, self._is_finishing = {}, True
            if doubtful := [name for name, node in self._returned.items() if node.calm_since_s is None]:
                print(
                    f"harness: making sure that {listed(doubtful)} does not remain a second leader; this can "
                    "take a minute, so please do not interrupt it",
                    file=sys.stderr,
                )
            if self._watched is not None:
                await self._watched.wait()
        errors, self._errors = self._errors, []
        if errors:
            raise ClusterError("; ".join(errors))

    async def _watch(self, watched: trio.Event) -> None:
        """Checks one node at a time, so that two of them are never stopped in favour of each other."""
        while self._returned:
            await trio.sleep(POLL_S)
            for name, node in list(self._returned.items()):
                is_decided = False
                with suppress(ClusterError):  # we ask again
                    is_decided = await self._check(name, node)
                if (is_decided or self._is_given_up(node)) and self._returned[name] is node:
                    del self._returned[name]
        self._watched = None
        watched.set()

    def _is_given_up(self, node: Returned) -> bool:
        is_overdue = trio.current_time() > node.started_s + RECOVERY_S
        return self._is_finishing and is_overdue and not node.is_rival

    async def _check(self, name: str, node: Returned) -> bool:
        """Returns whether the node needs no further watching."""
        node.is_rival = False
        if not self._nodes.is_our_start(name):
            return True
        leaders, now_s = await self._leaders(), trio.current_time()
        successors = [heir for heir in node.heirs if heir in leaders]
        if name in leaders and successors:
            node.is_rival, node.calm_since_s = True, None
            if node.rival_since_s is None:
                node.rival_since_s = now_s
            if now_s < node.rival_since_s + DEMOTION_S:
                return False
            await self._take_back(name, successors[0])
            return True
        # An heir that does not serve may be a successor that is still starting.
        for needed in [name, *node.heirs] if name in leaders else [name]:
            if not await self._serves(needed):
                node.calm_since_s = None
                return False
        if node.calm_since_s is None:  # it may have become a leader since we asked, so we ask once more
            node.calm_since_s = now_s
            return False
        return name not in leaders or now_s >= node.calm_since_s + PROMOTION_S

    async def _take_back(self, name: str, successor: str) -> None:
        try:
            if departure := await self._nodes.take_start_back(name, successor):
                self.taken_back.append(departure)
        except ClusterError as error:
            self._errors.append(
                f"{name} leads beside its successor {successor} since we started it, and we could not stop "
                f"it ({error}); stop {name} yourself at once"
            )
