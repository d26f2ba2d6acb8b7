"""Transfer of data to new owners, while the old ones continue to serve.

While the layout is joint, a node that gains keys pulls them from the old owners, page by page. Data it
merges. Of registers it first gets the keys. It copies the states on which a majority of the old owners agrees
(chosen.py), and has each of the others chosen anew by the old and the new owners. The transfer is done when,
of each preference list that it pulls from, a majority has been read to the end and the others have been
tried. docs/design/ownership.md argues why that is enough. cleanup.py drops the data that the old owners need
no longer.

*A write below a quorum* may be on only a single node. So new owners also try the old owners that they do not
need for a majority, three times each, or once if the node is dead. In addition, former owners send their data
back before they drop them. Data on a node that never returns are lost. An owner that was replaced while it
was away may serve reads at such a level from its old data, until it learns of the new layout.

A new owner whose disk is full only takes as much as `reserve.py` allows, and then waits for room. Such a move
gives way to a join, because a further node is what makes room.

A move needs a majority of the voters of both epochs, a majority of each preference list that changes, and all
the nodes that pull data. Comparing the old ring with the new one blocks a node for a time that grows with the
cluster, and reaches seconds at about 1,000 nodes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.old_names import keep_attributes
from stormcellar.store.core.bulk import settle_many
from stormcellar.store.core.caspaxos import QuorumSource, owners
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.record import RECORD_BYTES_MAX, size
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    BATCH_MAX,
    KEY_BYTES_MAX,
    RESERVED,
    DataRecord,
    Note,
    Pull,
    Pulled,
    TransferDone,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.chosen import copy_chosen
from stormcellar.store.core.ownership.cleanup import Cleanup
from stormcellar.store.core.ownership.layout import NO_LAYOUT, Lists, Placement, pullers
from stormcellar.store.core.ownership.layout_state import POLL_NANOS, LayoutState
from stormcellar.store.core.ownership.moves import Arc, moving
from stormcellar.store.core.pages import PAGE_BYTES, PAUSE_NANOS, WINDOW_BYTES, allowance_nanos, rest, walk
from stormcellar.store.core.procedure import Group, Procedure, Sleep, ask, run_all
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.repair.inventory import Inventories
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA, Replica
from stormcellar.store.core.reserve import MoveAllowance, record_growth

keep_attributes(__name__)

PROGRESS: Final = "m/transfer"
"""Storage key."""
PAGE: Final = BATCH_MAX
"""The number of keys of a family that an old owner examines for one answer. It has to look at all of its
records, because they are in the order of their keys and not of their positions."""
REGISTERS_BYTES: Final = 8 << 20
"""The size of the registers that one page names, so that the progress is saved and reported often."""
ATTEMPT_NANOS: Final = 1_000 * MS
"""The time for a page, before the allowance for its bytes."""
LAST_KEY: Final = "\U0010ffff" * (KEY_BYTES_MAX // 4)
RETRY_NANOS: Final = 100 * MS
ROOM_NANOS: Final = 1 * SECOND
"""The wait before a node without room tries again."""
ATTEMPTS: Final = 3
"""The failures after which an old owner that is not needed is left out."""


@dataclass(slots=True)
class Source:
    """An old owner, and the last key that has been pulled from it."""

    after: str
    done: bool
    failures: int = 0
    """The number of failures since its last answer."""
    examined: int = 0
    total: int = 0
    """How many of its records it has examined, and how many it has; 0: not known."""


class Transfer(Component):
    def __init__(
        self, node: NodeContext, replica: Replica, layout_state: LayoutState, inventories: Inventories
    ) -> None:
        self.questions = {Pull: self._pull}
        self._node = node
        self._replica = replica
        self._layout_state = layout_state
        self._inventories = inventories
        self._cleanup = Cleanup(node, replica)
        self._place = NO_LAYOUT
        self._arcs: tuple[Arc, ...] = ()
        self._sources: dict[str, Source] = {}
        self._settled: dict[str, None] = {}
        """The registers that have moved lately, and that another source may still name."""
        self._records = self._bytes = 0
        self._has_all = False
        self._allowance = MoveAllowance(node)
        layout_state.requests.lacks_room = lambda: self._allowance.is_used_up

    def start(self) -> None:
        self.layout_changed()

    def layout_changed(self) -> None:
        place, name = self._node.placement, self._node.name
        if place is self._place:
            return
        self._place = place
        self._sources, self._settled, self._has_all = {}, {}, False
        self._records = self._bytes = 0
        self._allowance = MoveAllowance(self._node)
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
                "bytes_pulled": self._bytes,
                "progress": self._progress(),
                "from": {
                    name: "done" if source.done else f"after {source.after!r}"
                    for name, source in self._sources.items()
                },
                "has_all": self._has_all,
                "lacks_room": self._allowance.is_used_up,
            }
        return own

    def _progress(self) -> dict[str, int]:
        """How many records the old owners have examined, and how many they have; 0 if that is not known."""
        sources = [source for source in self._sources.values() if source.examined]
        done = sum([source.examined for source in sources])
        remaining = [source.total - source.examined for source in sources if not source.done and source.total]
        is_known = all(source.done or source.total for source in sources)
        return {"done": done, "total": done + sum([max(left, 0) for left in remaining]) if is_known else 0}

    # The new owner ---------------------------------------------------------------------------------------

    def _pull_all(self, place: Placement) -> Procedure[None]:
        """Get all that this node gains by `place`, unless there is a newer layout before."""
        progress = self._node.journal.readable_note(PROGRESS)
        continues = progress is not None and progress["epoch"] == place.epoch
        pulled: dict[str, Any] = progress["from"] if continues else {}
        examined: dict[str, int] = progress.get("examined", {}) if continues else {}
        for name in sorted({node for arc in self._arcs for node in arc.old}):
            after, done = pulled.get(name, ("", False))
            self._sources[name] = Source(after, done, examined=examined.get(name, 0))
        if continues:
            sometimes("a transfer went on after a restart")
        else:
            yield from self._drop_leftovers(place)
        if place is self._node.placement:
            yield from self._find_silent_sources(place)
        while place is self._node.placement:
            if self._node.write_refusal(uses_reserve=True) is not None:
                yield Sleep(RETRY_NANOS)
                continue
            self._save_progress(place)
            open_sources = [name for name, source in self._sources.items() if not source.done]
            if all(self._has_enough(arc.old) for arc in self._arcs) and all(
                map(self._is_silent, open_sources)
            ):
                self._has_all = True
                self._node.journal.then(partial(self._node.begin, self._report(place, open_sources)))
                return
            name = min(open_sources, key=self._turn)
            source = self._sources[name]
            page = yield from self._next_page(place, name, source)
            if place is not self._node.placement:
                return
            if page is None:
                sometimes("an old owner did not answer a new one")
                source.failures += 1
                yield Sleep(RETRY_NANOS)
            else:
                yield from self._take_in(place, name, page)

    def _is_silent(self, name: str) -> bool:
        """Whether the source has failed often enough to be left out."""
        return self._sources[name].failures >= (ATTEMPTS if self._node.alive(name) else 1)

    def _turn(self, name: str) -> tuple[int, str]:
        """The order in which the sources are asked. Those that answer are read side by side, so that they
        name the same registers at about the same time."""
        source = self._sources[name]
        return source.failures, source.after

    def _responds(self, place: Placement, name: str) -> Procedure[bool]:
        """Asks for an empty page, which finds a silent node without waiting as long as a large page may
        take."""
        question = Pull(self._node.next_rid(), place.epoch, LAST_KEY, 1)
        return (yield from ask(name, question, ATTEMPT_NANOS)) is not None

    def _find_silent_sources(self, place: Placement) -> Procedure[None]:
        sources = self._sources
        responses = yield from run_all([self._responds(place, name) for name in sources])
        for source, responds in zip(sources.values(), responses, strict=True):
            if not responds:
                source.failures += 1

    def _next_page(self, place: Placement, name: str, source: Source) -> Procedure[Pulled | None]:
        if source.failures and not (yield from self._responds(place, name)):
            return None
        question = Pull(self._node.next_rid(), place.epoch, source.after, self._node.page(PAGE))
        page: Pulled | None = yield from ask(
            name, question, ATTEMPT_NANOS + allowance_nanos(RECORD_BYTES_MAX)
        )
        return page

    def _drop_leftovers(self, place: Placement) -> Procedure[None]:
        """Drop records that are left from an earlier ownership."""
        adopted = self._layout_state.adopted_ms * MS or self._node.clocks.wall()
        grace = self._node.options.tombstone_grace_nanos
        self._replica.begin_gaining(place.epoch, lambda key: self._gains(place, key), adopted - grace)
        gained = partial(place.select, is_wanted=self._is_gained)

        def is_current() -> bool:
            return place is self._node.placement

        for family in (ACCEPTOR, DATA):
            drop = partial(self._drop_leftover, family)
            if not (yield from walk(self._node, family, drop, "", PAGE, is_current, gained)):
                return
        self._replica.end_gaining()

    def _drop_leftover(self, family: str, key: str) -> int:
        return self._replica.drop_leftover(family + key)

    def _gains(self, place: Placement, key: str) -> bool:
        return not key.startswith(RESERVED) and self._is_gained(place.replicas(key))

    def _is_gained(self, lists: Lists) -> bool:
        return self._node.name in lists[-1] and self._node.name not in lists[0]

    def _has_enough(self, old: tuple[str, ...]) -> bool:
        return sum([self._sources[name].done for name in old]) > len(old) // 2

    def _save_progress(self, place: Placement) -> None:
        pulled = {name: (source.after, source.done) for name, source in self._sources.items()}
        examined = {name: source.examined for name, source in self._sources.items()}
        self._node.journal.put(PROGRESS, Note({"epoch": place.epoch, "from": pulled, "examined": examined}))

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
        """Merge the data of `page`, and move its registers."""
        began = self._node.now
        self._replica.raise_floor(page.floor)
        read_bytes = 0
        for key, record in page.data:
            if read_bytes > WINDOW_BYTES:  # a page of tombstones can replace large values
                read_bytes = 0
                yield from rest(self._node)
                if place is not self._node.placement:
                    return
            read_bytes += self._inventories.data.forest.size(key)
            if not self._merge_in(key, record):
                yield Sleep(ROOM_NANOS)
                return  # the page is not kept, because its keys may be deleted and forgotten meanwhile
        self._bytes += sum([size(record) for _, record in page.data])
        count = len(page.data)
        for old, keys in self._unmoved(place, page.registers).items():
            yield from self._move_registers(place, old, keys)
            if place is not self._node.placement:
                return
            self._settled.update(dict.fromkeys(keys))
            count += len(keys)
        examined = self._sources[name].examined + page.examined
        self._sources[name] = Source(page.through, not page.more, 0, examined, page.total)
        self._forget_settled()
        self._records += count
        due = began + count * SECOND // self._node.options.transfer_per_second
        self._allowance.advanced()
        yield Sleep(max(due - self._node.now, PAUSE_NANOS))

    def _merge_in(self, key: str, record: DataRecord) -> bool:
        """False if there is no room for the record."""
        try:
            if not self._allowance.admits(lambda: record_growth(key, self._replica.record(key), record)):
                return False
            self._replica.merge_in(key, record)
        except DamagedRecord:
            self._replica.restore(key, record)
        return True

    def _unmoved(self, place: Placement, registers: Sequence[str]) -> dict[tuple[str, ...], list[str]]:
        """Those of `registers` that still have to move, by their old owners.

        Once a majority has been read beyond a key, its register has either moved or was never chosen."""
        by_list: dict[tuple[str, ...], list[str]] = {}
        new = [key for key in registers if key not in self._settled]
        for key, lists in zip(new, place.replicas_of(new), strict=True):
            if len(lists) > 1 and self._node.name in pullers(*lists):
                by_list.setdefault(lists[0], []).append(key)
        unmoved: dict[tuple[str, ...], list[str]] = {}
        for old, keys in by_list.items():
            if not self._has_enough(old):
                sources = sorted([(self._sources[name].done, self._sources[name].after) for name in old])
                _, through = sources[(len(old) - 1) // 2]
                unmoved.setdefault(tuple(sorted(old)), []).extend([key for key in keys if key > through])
        return unmoved

    def _forget_settled(self) -> None:
        """Forgets the registers that all answering sources have passed."""
        answering = [source for source in self._sources.values() if not (source.done or source.failures)]
        passed = min([source.after for source in answering], default="")
        self._settled = {key: None for key in self._settled if key > passed}

    def _move_registers(self, place: Placement, old: tuple[str, ...], keys: list[str]) -> Procedure[None]:
        """Moves the registers of `keys` from their `old` owners, unless there is a newer layout before. That
        is needed even for those without a state: the new owners must keep the promises of the old ones."""
        while keys and place is self._node.placement:
            left: dict[str, int] = {}
            without_room: list[str] = []
            for witnesses in self._witnesses(old):
                copied = yield from copy_chosen(self._node, self._replica, self._allowance, witnesses, keys)
                if place is not self._node.placement:
                    return
                for name in copied.silent:
                    self._sources[name].failures = max(self._sources[name].failures, 1)
                self._bytes += copied.bytes
                keys, left = list(copied.left), copied.left
                without_room += copied.without_room
            if keys and self._node.write_refusal(uses_reserve=True) is None:
                sometimes("a register that moved was chosen anew")
                settled = set((yield from settle_many(self._node, left, _owners_and_this_node)))
                keys = [key for key in keys if key not in settled]
            keys += without_room
            if keys:
                yield Sleep(ROOM_NANOS if without_room else RETRY_NANOS)

    def _witnesses(self, old: tuple[str, ...]) -> list[Group]:
        """The old owners that are asked for their acceptors: first a bare majority, because each of them
        sends the values, and then all that answer."""

        def is_doubtful(name: str) -> bool:
            return self._sources[name].failures > 0 or not self._node.alive(name)

        need = len(old) // 2 + 1
        best = sorted(old, key=lambda name: (is_doubtful(name), name != self._node.name))
        answering = tuple([name for name in old if not is_doubtful(name)])
        majority = Group(tuple(best[:need]), need)
        return [majority, Group(answering, need)] if len(answering) > need else [majority]

    # The old owner ---------------------------------------------------------------------------------------

    def _pull(self, peer: str, question: Pull) -> None:
        """Answer with a page of records. The question is of the present epoch, so this node accepts no more
        writes of earlier ones, and all that it has accepted are in the answers."""
        place = self._node.placement
        journal, after = self._node.journal, max(question.after, AFTER_RESERVED)
        data, registers = (
            [key.removeprefix(family) for key in journal.scan(family, family + after, question.limit)]
            for family in (DATA, ACCEPTOR)
        )
        ends = [keys[-1] for keys in (data, registers) if len(keys) == question.limit]
        through, more = min(ends, default=max([after, *data[-1:], *registers[-1:]])), bool(ends)
        has_data, has_register = set(data), set(registers)
        found: list[tuple[str, DataRecord]] = []
        wanted: list[str] = []
        page_bytes = registers_bytes = 0
        last = after
        listed = data[: bisect_right(data, through)] + registers[: bisect_right(registers, through)]
        for key in dict.fromkeys(sorted(place.select(listed, partial(self._moves_to, peer)))):
            is_full = page_bytes >= PAGE_BYTES or registers_bytes >= REGISTERS_BYTES
            record = self._replica.record(key) if key in has_data and not is_full else None
            page_bytes += len(key.encode()) + (0 if record is None else size(record))
            if is_full or (page_bytes > PAGE_BYTES and last != after):
                through, more = last, True
                break
            last = key
            if record is not None:
                found.append((key, record))
            if key in has_register:
                wanted.append(key)
                registers_bytes += self._inventories.registers.forest.size(key)
        examined = bisect_right(data, through) + bisect_right(registers, through)
        floor, total = self._replica.floor, self._inventories.records()
        answer = Pulled(question.rid, tuple(found), tuple(wanted), through, more, floor, examined, total)
        self._node.large_answers.note(peer, question.rid, size_of(answer), self._node.now)
        journal.send_when_all_durable(peer, answer)

    def _moves_to(self, peer: str, lists: Lists) -> bool:
        """Whether `peer` must pull the keys with these `lists`, and this node is one of their old owners."""
        return len(lists) > 1 and peer in pullers(*lists) and self._node.name in lists[0]


def _owners_and_this_node(c: RequestContext, key: str) -> QuorumSource:
    """The quorums for a register that this node pulls. They include this node, so that it gets the state even
    if the owners that stay are a majority."""
    pulls = Group((c.node.name,), 1)
    epoch, groups = owners(c, key)()
    return lambda: Quorums(epoch, (*groups, pulls))
