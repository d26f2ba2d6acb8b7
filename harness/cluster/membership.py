"""The part of a cluster in changes of members: it starts, ends and empties nodes. The requests to the nodes
are up to the bundled store, which is the only system that offers `members`."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from itertools import count, islice
from typing import Any, Final

from stormcellar.harness.core.interfaces.cluster import (
    Evidence,
    Kill,
    NodeState,
    Timed,
)
from stormcellar.harness.core.interfaces.store_rules import MemberChanges, StoreRules
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHANGE_LIMIT_S: Final = 5.0
"""The time to wait for a change, which continues afterwards. The nemesis is blocked meanwhile, and may have
to heal a partition before the change can complete."""
RESTORE_LIMIT_S: Final = 10.0


def spare_names(nodes: Sequence[str], many: int) -> tuple[str, ...]:
    """s1, s2, ..., without names that nodes have."""
    names = (f"s{number}" for number in count(1))
    return tuple(islice((name for name in names if name not in nodes), many))


class StoreMembership(Kill, Timed):
    """Implements `Membership` for a cluster that runs the bundled store."""

    nodes: tuple[str, ...]
    spares: tuple[str, ...]

    @abstractmethod
    async def connect(self, node: str) -> Any: ...

    @abstractmethod
    async def begin(self, node: str, afresh: bool) -> None:
        """Starts `node` unless it runs. `afresh`: ends it first, and empties its disk."""

    async def end(self, node: str) -> None:
        """Kills `node` if it runs."""
        await self.kill((node,))

    @abstractmethod
    def _state(self, name: str) -> NodeState: ...

    def running(self, node: str) -> bool:
        return self._state(node) == "up"

    def was_damaged(self, node: str) -> bool:
        """Whether a fault has changed its files."""
        return False

    @abstractmethod
    def address(self, node: str) -> str:
        """The address for its peers."""

    @property
    def store_rules(self) -> StoreRules | None:
        """Those among the traits of the cluster's system."""
        return None

    def _operator(self) -> MemberChanges:
        assert self.store_rules is not None, "the catalog refuses changes of members for other systems"
        return self.store_rules.operator(self)

    async def join(self, node: str, limit_s: float = CHANGE_LIMIT_S) -> Evidence:
        return await self._operator().join(node, limit_s)

    async def leave(self, node: str, limit_s: float = CHANGE_LIMIT_S) -> Evidence:
        return await self._operator().leave(node, limit_s)

    async def replace(self, node: str, by: str) -> Evidence:
        return await self._operator().replace(node, by, CHANGE_LIMIT_S)

    async def wipe(self, node: str) -> Evidence:
        return await self._operator().wipe(node)

    async def restore(self, limit_s: float = RESTORE_LIMIT_S) -> Evidence:
        return await self._operator().restore(limit_s)
