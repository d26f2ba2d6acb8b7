"""Tracks whether all replicas have the same records, as far as this node has compared them.

An episode of divergence begins when a replica cannot be compared, or differs. It ends with the first round of
comparisons without differences. The event `converged` then has the repaired keys, and the time since all
replicas were reachable again.

Release 0.6.0 cannot compare registers, so while such a node is an owner, the others are not converged, and
`kv repair` names it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.store.core.component import NodeContext


class Outcome(Struct):
    """The outcome of a comparison. `here` and `there` count changed keys on this node and on the other one;
    `siblings` those with concurrent values; `equal`: no differences at the end; `silent`: the other node did
    not answer to the end; `unready`: only because it is building its trees; `outdated`: its release cannot
    compare registers; `postponed`: this node has no trees for the present layout."""

    here: int = 0
    there: int = 0
    siblings: int = 0
    differed: bool = False
    equal: bool = False
    silent: bool = False
    unready: bool = False
    outdated: bool = False
    postponed: bool = False
    failed: int = 0
    """The number of keys that could not be repaired."""
    no_room_here: int = 0
    no_room_there: int = 0
    """The number of keys that remain different, because the disk of this node or the other one is full."""

    def followed_by(self, later: Outcome) -> Outcome:
        """The outcome of two comparisons of different records."""
        return replace(
            later,
            here=self.here + later.here,
            there=self.there + later.there,
            siblings=self.siblings + later.siblings,
            failed=self.failed + later.failed,
            no_room_here=self.no_room_here + later.no_room_here,
            no_room_there=self.no_room_there + later.no_room_there,
            differed=self.differed or later.differed,
            equal=self.equal and later.equal,
        )


class Convergence:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._missing: dict[str, None] = {}
        self._agreeing: dict[str, None] = {}
        self._equal_at: dict[str, int] = {}
        self._began_at: int | None = None
        self._reachable_at = 0
        self._delivered_before = 0
        self._since = Outcome()
        self._peers: tuple[str, ...] | None = None
        self._epoch = 0
        self.total = Outcome()

    def expect(self, peers: Iterable[str] | None) -> None:
        """Sets the nodes to compare with; None: this node is not in the layout."""
        self._peers = None if peers is None else tuple(peers)
        if self._epoch != self._node.epoch:  # the nodes now share other keys
            self._epoch = self._node.epoch
            self._agreeing.clear()
            self._equal_at.clear()
        for known in (self._missing, self._agreeing, self._equal_at):
            for gone in [peer for peer in known if peer not in (self._peers or ())]:
                del known[gone]

    def missed(self, peer: str) -> None:
        """`peer` is dead, does not answer, or cannot compare all records."""
        self._missing[peer] = None
        self._differs(peer)

    def compared(self, peer: str, outcome: Outcome) -> None:
        if not outcome.silent and peer in self._missing:
            del self._missing[peer]
            self._reachable_at = self._node.now
        for count in (self._since, self.total):
            count.here += outcome.here
            count.there += outcome.there
            count.siblings += outcome.siblings
        if outcome.equal:
            self._equal_at[peer] = self._node.now
        if outcome.silent or outcome.outdated:
            self.missed(peer)
        elif outcome.differed:
            self._differs(peer)
        elif outcome.equal:
            self._agreeing[peer] = None
            self._converged()

    def _differs(self, peer: str) -> None:
        self._agreeing.clear()
        if self._began_at is None:
            self._began_at = self._reachable_at = self._node.now
            self._delivered_before = self._node.hints.delivered
            self._node.happened("diverged", peer=peer, missing=list(self._missing))

    def _converged(self) -> None:
        if any(peer not in self._agreeing for peer in self._peers or ()):
            return
        if self._began_at is not None:
            self._began_at = None
            self._node.happened(
                "converged",
                keys_mended_here=self._since.here,
                keys_mended_there=self._since.there,
                siblings_merged=self._since.siblings,
                hints_delivered=self._node.hints.delivered - self._delivered_before,
                divergent_keys=0,
                took_ms=(self._node.now - self._reachable_at) // 1_000_000,
            )
        self._since = Outcome()
        self._agreeing.clear()

    def status(self) -> dict[str, Any]:
        now = self._node.now
        return {
            "converged": self._began_at is None
            and self._peers is not None
            and all(peer in self._equal_at for peer in self._peers),
            "diverged_for_ms": 0 if self._began_at is None else (now - self._began_at) // 1_000_000,
            "not_compared": list(self._missing),
            "equal_ms_ago": {peer: (now - at) // 1_000_000 for peer, at in self._equal_at.items()},
            "keys_mended_here": self.total.here,
            "keys_mended_there": self.total.there,
            "siblings_merged": self.total.siblings,
        }
