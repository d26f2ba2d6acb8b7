"""Transfer of data to new owners, while the old ones continue to serve.

While the layout is joint, a node that gains keys pulls them from the old owners, page by page. Data it
merges. Of registers it gets only the keys, and has each one's state chosen anew by a quorum of the old and of
the new owners, because a copied acceptor would lose its promises. The transfer is done when, of each
preference list that it pulls from, a majority has been read to the end and the others have been tried.

docs/design/ownership.md argues why that is enough. cleanup.py drops the data that the old owners need no
longer.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import owners, settle
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.record import size
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import DataRecord, Note, Pull, Pulled, Register, TransferDone
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.cleanup import Cleanup
from stormcellar.store.core.ownership.layout import NO_LAYOUT, Placement
from stormcellar.store.core.ownership.layout_state import POLL_NANOS, LayoutState
from stormcellar.store.core.ownership.moves import Arc, moving
from stormcellar.store.core.procedure import Procedure, Sleep, ask, run_all
from stormcellar.store.core.replica import ACCEPTOR, DATA, Replica

PROGRESS: Final = "m/transfer"
"""Storage key."""
PAGE: Final = 256
"""The number of keys of a family that an old owner examines for one answer. It has to look at all of its
records, because they are in the order of their keys and not of their positions."""
PAGE_BYTES: Final = 512 << 10
ATTEMPT_NANOS: Final = 1_000 * MS
RETRY_NANOS: Final = 100 * MS
ATTEMPTS: Final = 3
"""The failures after which an old owner that is not needed is left out."""
CONCURRENT_REGISTERS: Final = 32


@dataclass(slots=True)
class Source:
    """An old owner, and the last key that has been pulled from it."""

    after: str
    done: bool
    failures: int = 0


class Transfer(Component):
    def __init__(self, node: NodeContext, replica: Replica, layout_state: LayoutState) -> None:
        self.questions = {Pull: self._pull}
        self._node = node
        self._replica = replica
        self._layout_state = layout_state
        self._cleanup = Cleanup(node, replica)
        self._place = NO_LAYOUT
        self._arcs: tuple[Arc, ...] = ()
        self._sources: dict[str, Source] = {}
        self._settled: dict[str, None] = {}
        """The registers with states chosen anew."""
        self._records = 0
        self._has_all = False

    def start(self) -> None:
        self.layout_changed()

    def layout_changed(self) -> None:
        place, name = self._node.placement, self._node.name
        if place is self._place:
            return
        self._place = place
        self._sources, self._settled, self._records, self._has_all = {}, {}, 0, False
        self._replica.end_gaining()
        is_named = place.joint and set(place.instance_ids(name)) == {self._node.instance_id}
        self._arcs = tuple([arc for arc in moving(place) if name in arc.pullers]) if is_named else ()
        self._cleanup.layout_changed()
        if self._arcs:
            self._node.begin(self._pull_all(place))

    def status(self) -> dict[str, Any]:
        own = self._cleanup.status()
        if self._arcs:
            own["transfer"] = {
                "arcs_done": sum([self._has_enough(arc.old) for arc in self._arcs]),
                "arcs": len(self._arcs),
                "records_pulled": self._records,
                "from": {
                    name: "done" if source.done else f"after {source.after!r}"
                    for name, source in self._sources.items()
                },
                "has_all": self._has_all,
            }
        return own

    # The new owner ---------------------------------------------------------------------------------------

    def _pull_all(self, place: Placement) -> Procedure[None]:
        """Get all that this node gains by `place`, unless there is a newer layout before."""
        progress = self._node.journal.readable_note(PROGRESS)
        continues = progress is not None and progress["epoch"] == place.epoch
        pulled: dict[str, Any] = progress["from"] if continues else {}
        for name in sorted({node for arc in self._arcs for node in arc.old}):
            self._sources[name] = Source(*pulled.get(name, ("", False)))
        if continues:
            sometimes("a transfer went on after a restart")
        else:
            yield from self._drop_leftovers(place)
        while place is self._node.placement:
            if self._node.write_refusal() is not None:
                yield Sleep(RETRY_NANOS)
                continue
            self._save_progress(place)
            open_sources = [
                (source.failures, name) for name, source in self._sources.items() if not source.done
            ]
            if all(self._has_enough(arc.old) for arc in self._arcs) and all(
                failures >= (ATTEMPTS if self._node.alive(name) else 1) for failures, name in open_sources
            ):
                self._has_all = True
                report = self._report(place, [name for _, name in open_sources])
                self._node.journal.then(partial(self._node.begin, report))
                return
            _, name = min(open_sources)  # the one that has failed least
            question = Pull(
                self._node.next_rid(), place.epoch, self._sources[name].after, self._node.page(PAGE)
            )
            page = yield from ask(name, question, ATTEMPT_NANOS)
            if place is not self._node.placement:
                return
            if page is None:
                sometimes("an old owner did not answer a new one")
                self._sources[name].failures += 1
                yield Sleep(RETRY_NANOS)
            else:
                yield from self._take_in(place, name, page)

    def _drop_leftovers(self, place: Placement) -> Procedure[None]:
        """Drop records that are left from an earlier ownership."""
        adopted = self._layout_state.adopted_ms * MS or self._node.clocks.wall()
        grace = self._node.options.tombstone_grace_nanos
        self._replica.begin_gaining(place.epoch, lambda key: self._gains(place, key), adopted - grace)
        for family in (ACCEPTOR, DATA):
            keys = [family]
            while True:
                keys = self._node.journal.scan(family, keys[-1], self._node.page(PAGE))
                for key in keys:
                    self._replica.drop_leftover(key)
                if len(keys) < self._node.page(PAGE):
                    break
                yield Sleep(0)
                if place is not self._node.placement:
                    return
        self._replica.end_gaining()

    def _gains(self, place: Placement, key: str) -> bool:
        name = self._node.name
        return name in place.pullers(key) and name not in place.replicas(key)[0]

    def _has_enough(self, old: tuple[str, ...]) -> bool:
        return sum([self._sources[name].done for name in old]) > len(old) // 2

    def _save_progress(self, place: Placement) -> None:
        pulled = {name: (source.after, source.done) for name, source in self._sources.items()}
        self._node.journal.put(PROGRESS, Note({"epoch": place.epoch, "from": pulled}))

    def _report(self, place: Placement, without: list[str]) -> Procedure[None]:
        """This node has, durably, all that it gains: report that to the voters, until there is a newer
        layout."""
        if place is self._node.placement:
            sometimes("a new owner got all its data")
            self._node.happened("transfer-done", epoch=place.epoch, records=self._records, without=without)
        while place is self._node.placement:
            for name in place.layout.voters:
                self._node.send(name, TransferDone(place.epoch))
            yield Sleep(POLL_NANOS)

    def _take_in(self, place: Placement, name: str, page: Pulled) -> Procedure[None]:
        """Merge the data of `page`, and have the states of its registers chosen by the joint quorums."""
        self._replica.raise_floor(page.floor)
        for key, record in page.data:
            try:
                self._replica.merge_in(key, record)
            except DamagedRecord:
                self._replica.restore(key, record)
        while keys := [key for key in page.registers if key not in self._settled]:
            [settled] = yield from run_all(
                [self._settle(keys[: self._node.page(CONCURRENT_REGISTERS)])], ATTEMPT_NANOS
            )
            if place is self._node.placement:
                self._settled.update(dict.fromkeys(settled))
                yield Sleep(0 if settled else RETRY_NANOS)
            if place is not self._node.placement:
                return
        self._sources[name] = Source(page.through, not page.more)
        count = len(page.data) + len(page.registers)
        self._records += count
        yield Sleep(count * SECOND // self._node.options.transfer_per_second)

    def _settle(self, keys: list[str]) -> Procedure[list[str]]:
        """Those of `keys` whose state is now chosen by a ballot of the joint quorums. That is needed even for
        registers without a state: the new owners must keep the promises of the old ones."""
        c = RequestContext(self._node, 0, self._node.now + ATTEMPT_NANOS)
        states = yield from run_all([settle(c, key, owners(c, key)) for key in keys])
        return [key for key, state in zip(keys, states, strict=True) if isinstance(state, Register)]

    # The old owner ---------------------------------------------------------------------------------------

    def _pull(self, peer: str, question: Pull) -> None:
        """Answer with a page of records. The question is of the present epoch, so this node accepts no more
        writes of earlier ones, and all that it has accepted are in the answers."""
        place = self._node.placement
        journal, after = self._node.journal, question.after
        data, registers = (
            [key.removeprefix(family) for key in journal.scan(family, family + after, question.limit)]
            for family in (DATA, ACCEPTOR)
        )
        ends = [keys[-1] for keys in (data, registers) if len(keys) == question.limit]
        through, more = min(ends, default=max([after, *data[-1:], *registers[-1:]])), bool(ends)
        found: list[tuple[str, DataRecord]] = []
        bytes_left = PAGE_BYTES
        for key in data:
            if key > through:
                break
            if self._moves_to(place, peer, key) and (record := self._replica.record(key)) is not None:
                bytes_left -= len(key) + size(record)
                if found and bytes_left < 0:
                    through, more = found[-1][0], True
                    break
                found.append((key, record))
        wanted = [key for key in registers if key <= through and self._moves_to(place, peer, key)]
        answer = Pulled(question.rid, tuple(found), tuple(wanted), through, more, self._replica.floor)
        journal.send_when_all_durable(peer, answer)

    def _moves_to(self, place: Placement, peer: str, key: str) -> bool:
        """Whether `peer` must pull `key`, and this node is one of its old owners."""
        return peer in place.pullers(key) and self._node.name in place.replicas(key)[0]
