"""Transfer of data to new owners, while the old ones continue to serve.

While the layout is joint, a node that gains keys pulls them from the old owners, page by page. First it
merges their data, until at least half of each preference list that it pulls from has been read to the end and
the others have been tried. Then it copies the registers (rows.py). docs/design/ownership.md argues why that
is enough. cleanup.py drops the data that the old owners need no longer.

*A write below a quorum* may be on only a single node. So new owners also try the old owners that they do not
need for that, three times each, or once if the node is dead. In addition, former owners send their data
back before they drop them. Data on a node that never returns are lost. An owner that was replaced while it
was away may serve reads at such a level from its old data, until it learns of the new layout.

A new owner whose disk is full only takes as much as `reserve.py` allows, and then waits for room. Such a move
gives way to a join, because a further node is what makes room.

A move needs a majority of the voters of both epochs, half of each preference list that changes, and all
the nodes that pull data. So if a key's only replica is lost, the move waits until an operator *abandons* such
keys, because they would otherwise be absent without anybody having been told.

Comparing the old ring with the new one blocks a node for a time that grows with the
cluster, and reaches seconds at about 1,000 nodes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from functools import partial
from itertools import accumulate
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.old_names import keep_attributes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.age import present_ms
from stormcellar.store.core.data.record import RECORD_BYTES_MAX, size
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    BATCH_MAX,
    RESERVED,
    DataRecord,
    Done,
    Failed,
    Member,
    Note,
    Pull,
    Pulled,
    TransferDone,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.cleanup import CLEANED, Cleanup
from stormcellar.store.core.ownership.layout import (
    NO_LAYOUT,
    Lists,
    Placement,
    overlap,
    pullers,
    union,
    without_mark,
)
from stormcellar.store.core.ownership.layout_state import POLL_NANOS, LayoutState
from stormcellar.store.core.ownership.moves import Arc, moving
from stormcellar.store.core.ownership.rows import RegisterMove
from stormcellar.store.core.ownership.sources import ATTEMPT_NANOS as ATTEMPT_NANOS
from stormcellar.store.core.ownership.sources import RETRY_NANOS, ROOM_NANOS, Source, Sources
from stormcellar.store.core.pages import PAGE_BYTES, PAUSE_NANOS, WINDOW_BYTES, rest, walk
from stormcellar.store.core.procedure import Procedure, Sleep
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
ATTEMPTS: Final = 3
"""The failures after which an old owner that is not needed is left out."""


class Transfer(Component):
    def __init__(
        self, node: NodeContext, replica: Replica, layout_state: LayoutState, inventories: Inventories
    ) -> None:
        self.questions = {Pull: self._pull}
        self._node = node
        self._replica = replica
        self._layout_state = layout_state
        self._inventories = inventories
        self._cleanup = Cleanup(node, replica, layout_state, inventories)
        self.questions = {**self.questions, **self._cleanup.questions}
        self._place = NO_LAYOUT
        self._arcs: tuple[Arc, ...] = ()
        self._begin_move({})
        layout_state.requests.lacks_room = lambda: self._allowance.is_used_up

    def start(self) -> None:
        self.layout_changed()

    def layout_changed(self) -> None:
        place, name = self._node.placement, self._node.name
        if place is self._place:
            return
        self._place = place
        self._replica.end_gaining()
        is_named = place.joint and set(place.instance_ids(name)) == {self._node.instance_id}
        self._arcs = tuple([arc for arc in moving(place) if name in arc.pullers]) if is_named else ()
        progress = self._node.journal.readable_note(PROGRESS)
        continues = progress is not None and progress["epoch"] == place.epoch
        self._begin_move(progress if continues else {})
        self._cleanup.layout_changed()
        if self._arcs:
            self._node.begin(self._pull_all(place, continues))

    def _begin_move(self, progress: dict[str, Any]) -> None:
        """Sets the state of the move from its stored `progress`, of which earlier releases lack parts."""
        node = self._node
        self._old_lists = old_lists = {arc.old for arc in self._arcs}
        self._sources: dict[str, Source] = {}
        for name in sorted(set[str]().union(*old_lists)):
            after, done = progress.get("from", {}).get(name, ("", False))
            self._sources[name] = Source(after, done, examined=progress.get("examined", {}).get(name, 0))
        self._old_owners = Sources(node, node.epoch, self._sources, node.page(PAGE))
        self._allowance = MoveAllowance(node)
        self._registers = RegisterMove(
            node, self._replica, self._allowance, self._old_owners, old_lists, progress.get("registers", "")
        )
        self._records = self._bytes = 0
        self._has_all = False

    def status(self) -> dict[str, Any]:
        own = self._cleanup.status()
        if self._arcs:
            own["transfer"] = {
                "arcs_done": len(self._arcs) if self._registers.is_done else 0,
                "arcs": len(self._arcs),
                "records_pulled": self._records,
                "bytes_pulled": self._bytes + self._registers.bytes,
                "progress": self._progress(),
                "from": {name: self._position(name) for name in self._sources},
                "has_all": self._has_all,
                "lacks_room": self._allowance.is_used_up,
            }
            if blocked := self._why_blocked():
                own["transfer"]["blocked"] = blocked
                own["transfer"]["lost"] = self._lost()
        return own

    def _why_blocked(self) -> str:
        """The cause and the remedy if some keys have too few old owners that respond."""
        silent = set() if self._has_all else set(filter(self._is_silent, self._sources))
        short = [old for old in self._old_lists if len(set(old) - silent) < overlap(old)]
        if not short:
            return ""
        missing = ", ".join(sorted(silent.intersection(union(short))))
        counts, place = {len(old) for old in short}, self._place
        few = [f"bucket {b.name} has n = {b.n}" for b in without_mark(place.layout.buckets) if b.n in counts]
        if place.default.n in counts:
            few.append(f"replication is {place.default.n}")
        too_few = f" ({', '.join(few)})" if few else ""
        otherwise = "load a backup or the output of 'kv salvage' into a new cluster"
        if lost := self._lost():
            otherwise = f"give up the keys that had no other replica with 'kv abandon {lost[0]}'"
        return (
            f"the move needs half of each key's old replicas, and has too few without {missing}{too_few}: "
            f"start {missing} with the data from before, or else {otherwise}"
        )

    def _lost(self) -> list[str]:
        """The silent nodes that this move removes, and that were the only replica of keys that it moves."""
        alone = sorted([old[0] for old in self._old_lists if len(old) == 1 and not self._has_all])
        return [name for name in alone if name not in self._place.rings[-1].nodes and self._is_silent(name)]

    def abandon(self, request_id: int, arguments: Mapping[str, str]) -> Done | Failed:
        """Continues without the keys that only the argument `node` had. Their promises are lost too, so the
        floor rises to the time, as for a restore, and fencing tokens keep growing."""
        name = arguments.get("node", "")
        if name not in self._lost():
            text = f"{self._node.name} does not wait for keys that only {name!r:.100} had"
            return Failed(request_id, "bad-request", text)
        self._replica.inherit_floor(
            (max(present_ms(self._node) * 1_000, self._replica.ballot_bound) + 1, "-")
        )
        self._old_lists.remove((name,))
        self._registers.abandon((name,))
        self._node.happened("keys-abandoned", of=name, epoch=self._place.epoch)
        return Done(request_id)

    def _is_needed(self, name: str) -> bool:
        """Whether more may have to be read from an old owner."""
        witnesses = self._registers.witnesses
        return not self._registers.is_done and (not witnesses or name in witnesses)

    def _position(self, name: str) -> str:
        if not self._sources[name].done:
            return f"after {self._sources[name].after!r}"
        return f"after {self._registers.after!r}" if self._is_needed(name) else "done"

    def _progress(self) -> dict[str, int]:
        """How many records the old owners have examined, and how many they have; 0 if that is not known."""
        done = sum([source.examined for source in self._sources.values()])
        needed = [
            source for name, source in self._sources.items() if source.examined and self._is_needed(name)
        ]
        remaining = sum([max(source.total - source.examined, 0) for source in needed])
        return {"done": done, "total": done + remaining if all(source.total for source in needed) else 0}

    # The new owner ---------------------------------------------------------------------------------------

    def _pull_all(self, place: Placement, continues: bool) -> Procedure[None]:
        """Get all that this node gains by `place`, unless there is a newer layout before."""
        if continues:
            sometimes("a transfer went on after a restart")
        else:
            yield from self._drop_leftovers(place)
        if place is self._node.placement:
            yield from self._old_owners.find_silent()
        while place is self._node.placement:
            if self._node.write_refusal(uses_reserve=True) is not None:
                yield Sleep(RETRY_NANOS)
                continue
            self._save_progress(place)
            open_sources = [name for name, source in self._sources.items() if not source.done]
            if not self._has_data(open_sources):
                yield from self._pull_data(place, min(open_sources, key=self._turn))
            elif not self._registers.is_done:
                yield from self._pull_registers()
            else:
                self._has_all = True
                self._node.journal.then(partial(self._node.begin, self._report(place, open_sources)))
                return

    def _has_data(self, open_sources: list[str]) -> bool:
        return all(map(self._is_silent, open_sources)) and all(map(self._has_enough, self._old_lists))

    def _is_silent(self, name: str) -> bool:
        """Whether the source has failed often enough to be left out."""
        return self._sources[name].failures >= (ATTEMPTS if self._node.alive(name) else 1)

    def _turn(self, name: str) -> tuple[int, str]:
        """The order in which the sources are asked. Those that answer are read side by side, so that they
        send the same keys while those are still in this node's caches."""
        source = self._sources[name]
        return source.failures, source.after

    def _pull_data(self, place: Placement, name: str) -> Procedure[None]:
        page = yield from self._old_owners.page(name, self._sources[name].after, "data")
        if page is None:
            sometimes("an old owner did not answer a new one")
            yield Sleep(RETRY_NANOS)
        elif place is self._node.placement:
            yield from self._take_in(place, name, page)

    def _pull_registers(self) -> Procedure[None]:
        began = self._node.now
        count = yield from self._registers.advance()
        if count is None:
            yield Sleep(RETRY_NANOS)
        else:
            yield from self._advanced(began, count)

    def _advanced(self, began: int, count: int) -> Procedure[None]:
        """Counts the records that were pulled since `began`, and keeps to the rate limit."""
        self._records += count
        self._allowance.advanced()
        due = began + count * SECOND // self._node.options.transfer_per_second
        yield Sleep(max(due - self._node.now, PAUSE_NANOS))

    def _drop_leftovers(self, place: Placement) -> Procedure[None]:
        """Drop records that are left from an earlier ownership."""
        adopted = self._layout_state.adopted_ms * MS or self._node.clocks.wall()
        grace = self._node.options.tombstone_grace_nanos
        self._replica.begin_gaining(place.epoch, lambda key: self._gains(place, key), adopted - grace)
        gained = partial(place.select, is_wanted=self._is_gained)

        def is_current() -> bool:
            return place is self._node.placement

        may_have_any = place.may_have(self._is_gained) and not self._only_had_own_keys(place)
        for family in (ACCEPTOR, DATA) if may_have_any else ():
            drop = partial(self._drop_leftover, family)
            if not (yield from walk(self._node, family, drop, "", PAGE, is_current, gained)):
                return
        self._replica.end_gaining()

    def _only_had_own_keys(self, place: Placement) -> bool:
        """Whether this node was one of the first owners, or had finished its cleanup, when the move began."""
        if place.epoch == 2:
            return Member(self._node.name, self._node.instance_id) in place.layout.owners
        return bool(self._node.journal.readable_note(CLEANED) == place.epoch - 1)

    def _drop_leftover(self, family: str, key: str) -> int:
        return self._replica.drop_leftover(family + key)

    def _gains(self, place: Placement, key: str) -> bool:
        return not key.startswith(RESERVED) and self._is_gained(place.replicas(key))

    def _is_gained(self, lists: Lists) -> bool:
        return self._node.name in lists[-1] and self._node.name not in lists[0]

    def _has_enough(self, old: tuple[str, ...]) -> bool:
        return sum([self._sources[name].done for name in old]) >= overlap(old)

    def _save_progress(self, place: Placement) -> None:
        pulled = {name: (source.after, source.done) for name, source in self._sources.items()}
        examined = {name: source.examined for name, source in self._sources.items()}
        progress = {
            "epoch": place.epoch,
            "from": pulled,
            "examined": examined,
            "registers": self._registers.after,
        }
        self._node.journal.put(PROGRESS, Note(progress))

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
        """Merge the data of `page`."""
        began = self._node.now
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
        source = self._sources[name]
        source.after, source.done = page.through, not page.more
        source.examined += page.examined
        yield from self._advanced(began, len(page.data))

    def _merge_in(self, key: str, record: DataRecord) -> bool:
        """False if there is no room for the record."""
        try:
            if not self._allowance.admits(lambda: record_growth(key, self._replica.record(key), record)):
                return False
            self._replica.merge_in(key, record)
        except DamagedRecord:
            self._replica.restore(key, record)
        return True

    # The old owner ---------------------------------------------------------------------------------------

    def _pull(self, peer: str, question: Pull) -> None:
        """Answer with a page of records. The question is of the present epoch, so this node accepts no more
        writes of earlier ones, and all that it has accepted are in the answers."""
        after = max(question.after, AFTER_RESERVED)
        data = [] if question.families == "registers" else self._keys(DATA, after, question.limit)
        registers = [] if question.families == "data" else self._keys(ACCEPTOR, after, question.limit)
        ends = [keys[-1] for keys in (data, registers) if len(keys) == question.limit]
        through, more = min(ends, default=max([after, *data[-1:], *registers[-1:]])), bool(ends)
        select = partial(self._node.placement.select, is_wanted=partial(self._moves_to, peer))
        found, cut_at = self._data_page(select(data[: bisect_right(data, through)]))
        wanted = select(registers[: bisect_right(registers, cut_at or through)])
        rows = self._replica.rows(wanted) if question.families == "registers" else []
        bytes_max = min(PAGE_BYTES, RECORD_BYTES_MAX - sum([size(record) for _, record in found]))
        if (count := self._registers_in_page(wanted, rows, bytes_max)) < len(wanted):
            wanted, rows, cut_at = wanted[:count], rows[:count], wanted[count - 1]
            found = [entry for entry in found if entry[0] <= cut_at]
        if cut_at:
            through, more = cut_at, True
        examined = bisect_right(data, through) + bisect_right(registers, through)
        floor, total = self._replica.floor, self._inventories.records()
        answer = Pulled(
            question.rid, tuple(found), tuple(wanted), through, more, floor, examined, total, tuple(rows)
        )
        self._node.large_answers.note(peer, question.rid, size_of(answer), self._node.now)
        self._node.journal.send_when_all_durable(peer, answer)

    def _keys(self, family: str, after: str, limit: int) -> list[str]:
        start = len(family)
        return [key[start:] for key in self._node.journal.scan(family, family + after, limit)]

    def _data_page(self, keys: list[str]) -> tuple[list[tuple[str, DataRecord]], str]:
        """The records of the first of `keys` that fit into a page, and the last of these unless all fit."""
        found: list[tuple[str, DataRecord]] = []
        page_bytes = 0
        for key in keys:
            record = self._replica.record(key) if page_bytes < PAGE_BYTES else None
            page_bytes += len(key.encode()) + (0 if record is None else size(record))
            if page_bytes > PAGE_BYTES and found:
                return found, found[-1][0]
            if record is not None:
                found.append((key, record))
        return found, ""

    def _registers_in_page(self, keys: list[str], rows: list[bytes], bytes_max: int) -> int:
        """How many of the registers fit into a page, with their `rows` if there are any."""
        if rows and all(rows) and len("".join(keys).encode()) + sum(map(len, rows)) <= bytes_max:
            return len(keys)
        rows = rows or [b""] * len(keys)
        sent = accumulate([len(key.encode()) + len(row) for key, row in zip(keys, rows, strict=True)])
        size_of_named = self._inventories.registers.forest.size
        named = accumulate([0 if row else size_of_named(key) for key, row in zip(keys, rows, strict=True)])
        return max(1, min(bisect_right([*sent], bytes_max), bisect_right([*named], REGISTERS_BYTES)))

    def _moves_to(self, peer: str, lists: Lists) -> bool:
        """Whether `peer` must pull the keys with these `lists`, and this node is one of their old owners."""
        return len(lists) > 1 and peer in pullers(*lists) and self._node.name in lists[0]
