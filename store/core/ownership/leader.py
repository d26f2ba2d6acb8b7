"""Decisions on the next layout, and the completion of moves.

Layout e + 1 is the value of a register that is written once, `LAYOUT_KEY` with that number, stored by the
voters of layout e and addressed by epoch e. While ownership moves, the voters wait until all nodes that must
pull data have reported that they have them, and then propose that the new owners be the only ones."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.msgpack import Decoder, Encoder
from msgspec.structs import replace

from stormcellar.store.core.caspaxos import change_state
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.messages import RESERVED, CurrentLayout, Failed, Layout, Register, TransferDone
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.changes import completed
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.ownership.moves import pulling
from stormcellar.store.core.procedure import Group, Procedure
from stormcellar.store.core.proposer import Quorums

LAYOUT_KEY: Final = RESERVED + "layout/"
"""The keys of registers with decisions about layouts, which the voters keep."""
PROPOSAL_NANOS: Final = 1_000 * MS
"""The timeout of one attempt; a lost message can cost it."""
WATCH_NANOS: Final = 250 * MS
PRECEDENCE: Final = 4
"""The number of watches that a voter waits for each living one before it in the list."""

encode: Final = Encoder().encode
decode: Final = Decoder(Layout).decode


class LayoutLeader(Component):
    """`adopt` is called with each layout that has been chosen. `pulling`: the nodes that must pull data by
    the present layout."""

    def __init__(self, node: NodeContext, adopt: Callable[[Layout], None]) -> None:
        self.handlers = {TransferDone: self._transfer_done}
        self.pulling: tuple[str, ...] = ()
        self._node = node
        self._adopt = adopt
        self._proposing = False
        self._have_moved: dict[int, dict[str, None]] = {}
        """By epoch, the nodes that have pulled all their data."""
        self._watched = 0
        self._watches_complete = 0

    def layout_changed(self) -> None:
        place = self._node.placement
        self.pulling = pulling(place)
        self._have_moved = {epoch: nodes for epoch, nodes in self._have_moved.items() if epoch >= place.epoch}
        self._watches_complete = 0
        if place.joint and self._watched != place.epoch:
            self._watched = place.epoch
            self._watch(place.epoch)

    # Completion of a move --------------------------------------------------------------------------------

    def _transfer_done(self, peer: str, message: TransferDone) -> None:
        if message.epoch in (self._node.epoch, self._node.epoch + 1):
            self._have_moved.setdefault(message.epoch, {})[peer] = None

    def unmoved(self) -> list[str]:
        """The nodes that have not reported to this voter that they have pulled all their data."""
        moved = self._have_moved.get(self._node.epoch, {})
        return [name for name in self.pulling if name not in moved]

    def _watch(self, epoch: int) -> None:
        place = self._node.placement
        if place.epoch != epoch:
            return
        voters = place.layout.voters
        if self._node.name in voters:
            unmoved = self.unmoved()
            for name in unmoved:
                self._node.send(name, CurrentLayout(place.layout, self._node.wall // MS))
            if not unmoved:
                before = voters[: voters.index(self._node.name)]
                if self._watches_complete >= PRECEDENCE * sum([self._node.alive(name) for name in before]):
                    self.propose(completed(place.layout, self._node.alive))
                self._watches_complete += 1
        self._node.after(WATCH_NANOS, lambda: self._watch(epoch))

    # Decisions -------------------------------------------------------------------------------------------

    def propose(self, layout: Layout, then: Callable[[], None] | None = None) -> None:
        """Have the voters of the present layout decide on `layout`, the next one, or on one that was proposed
        to them earlier. One attempt in the background; ignored while another is in progress. If it
        ends with a decision, `then` is called as soon as this node has adopted that."""
        place = self._node.placement
        assert layout.epoch == place.epoch + 1
        if not self._proposing:
            self._proposing = True
            self._node.run(self._decide(place, layout), PROPOSAL_NANOS, partial(self._decided, then))

    def _decide(self, place: Placement, layout: Layout) -> Procedure[Layout | None]:
        """The layout that is chosen; None: not known."""
        key = f"{LAYOUT_KEY}{layout.epoch}"
        voters = place.layout.voters
        quorums = Quorums(place.epoch, (Group(voters, len(voters) // 2 + 1),))
        c = RequestContext(self._node, 0, self._node.now + PROPOSAL_NANOS, uses_reserve=True)
        value = encode(layout)

        def decide(held: Register) -> tuple[Register, bytes]:
            return (replace(held, value=value), value) if held.value is None else (held, held.value)

        chosen = yield from change_state(c, key, lambda: quorums, decide)
        return None if isinstance(chosen, Failed) else decode(chosen)

    def _decided(self, then: Callable[[], None] | None, layout: Layout | None) -> None:
        self._proposing = False
        if layout is not None:
            self._announce(layout)
            self._adopt(layout)
            if then is not None:
                self._node.journal.then(then)

    def _announce(self, layout: Layout) -> None:
        """Send `layout` to all nodes in it and in the present one."""
        for name in union([self._node.placement.names, Placement(layout).names]):
            if name != self._node.name:
                self._node.send(name, CurrentLayout(layout, self._node.wall // MS))
