"""Moves registers to a new owner as *rows*: the bytes of their acceptors, as the old owners have stored them.

The new owner reads at least half of each old preference list side by side, in the order of the keys. These
*witnesses* send their rows without decoding them. A row that so many have byte for byte has the same ballot
and the same promise on all of them, so it is exactly what chosen.py would copy, and it is decoded only once.
Rows that differ are decoded and compared by chosen.py's rule.

A witness only names a key if its row is large or damaged, or if it runs release 0.7.0 or an earlier one. Such
keys, and those on which the witnesses disagree, take the slower way of chosen.py, and at last that of Paxos.

A key is only moved once every witness has been read beyond it. So a register that none of them has named was
never chosen, and its promises are below the floors that come with the pages.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final

from msgspec import DecodeError, Struct
from msgspec.msgpack import Decoder

from stormcellar.marks import sometimes
from stormcellar.store.core.bulk import settle_many
from stormcellar.store.core.caspaxos import QuorumSource, owners
from stormcellar.store.core.component import NodeContext, RequestContext
from stormcellar.store.core.messages import Acceptor, Ballot, Pulled
from stormcellar.store.core.ownership.chosen import chosen_among, copy_chosen
from stormcellar.store.core.ownership.layout import Placement, overlap, pullers
from stormcellar.store.core.ownership.sources import LAST_KEY, RETRY_NANOS, ROOM_NANOS, Sources
from stormcellar.store.core.procedure import Group, Procedure, Sleep, run_all
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import MoveAllowance, is_full


class _Ballots(Struct, gc=False, array_like=True, tag=Acceptor.__struct_config__.tag):
    """The beginning of an `Acceptor`."""

    promised: Ballot
    accepted: Ballot


_decode: Final = Decoder(Acceptor).decode
_decode_ballots: Final = Decoder(_Ballots).decode

Rows = dict[str, bytes]
"""A witness's rows by key. An empty one stands for a key that it has only named."""


class RegisterMove:
    """Moves the registers that this node pulls by `place` from the `old_lists`. All registers up to the key
    `after` have moved, and `LAST_KEY` is the end. `bytes` counts what has been copied."""

    def __init__(
        self,
        node: NodeContext,
        replica: Replica,
        allowance: MoveAllowance,
        sources: Sources,
        old_lists: Iterable[tuple[str, ...]],
        after: str,
    ) -> None:
        self.after = after
        self.bytes = 0
        self.witnesses: list[str] = []
        self._node = node
        self._place: Placement = node.placement
        self._replica = replica
        self._allowance = allowance
        self._sources = sources
        self._old_lists = sorted({tuple(sorted(old)) for old in old_lists})
        self._pages: dict[str, Pulled] = {}
        """The latest page of each witness."""

    @property
    def is_done(self) -> bool:
        return self.after == LAST_KEY

    def abandon(self, old: tuple[str, ...]) -> None:
        """Continues without the registers of these owners."""
        self._old_lists.remove(old)

    def advance(self) -> Procedure[int | None]:
        """Moves the registers up to the end of the next page, and returns their number. None if a witness has
        not answered, or there is a newer layout."""
        self.witnesses = self._choose_witnesses()
        answered = yield from run_all([self._read(name) for name in self.witnesses if self._is_read(name)])
        if not all(answered) or self._place is not self._node.placement:
            return None
        pages = {name: self._pages[name] for name in self.witnesses}
        through = min(map(_end, pages.values()), default=LAST_KEY)
        rows = {name: _rows(page, self.after, through) for name, page in pages.items()}
        count, left = self._copy(rows)
        for old, keys in self._by_old_owners(left).items():
            yield from self._move_slowly(old, keys)
        if self._place is not self._node.placement:
            return None
        self.after = through
        return count

    # Reading the witnesses ---------------------------------------------------------------------------

    def _choose_witnesses(self) -> list[str]:
        """Enough of each list, with few nodes in all, because each has to read all of its keys."""
        node, sources = self._node, self._sources.by_name
        chosen: dict[str, None] = {}

        def preference(name: str) -> tuple[int, bool, bool, bool]:
            return sources[name].failures, not node.alive(name), name not in chosen, name != node.name

        for old in self._old_lists:
            chosen |= dict.fromkeys(sorted(old, key=preference)[: overlap(old)])
        return list(chosen)

    def _is_read(self, name: str) -> bool:
        return name not in self._pages or _end(self._pages[name]) <= self.after

    def _read(self, name: str) -> Procedure[bool]:
        page = yield from self._sources.page(name, self.after, "registers")
        if page is None or self._place is not self._node.placement:
            return False
        self._replica.inherit_floor(page.floor)
        self._sources.by_name[name].examined += page.examined
        self._pages[name] = page
        return True

    # Copying rows ------------------------------------------------------------------------------------

    def _copy(self, rows: dict[str, Rows]) -> tuple[int, list[str]]:
        """Copies the registers on which the witnesses agree. Returns the number of all keys, and those that
        are left."""
        keys = list(dict.fromkeys(chain.from_iterable(rows.values())))
        own = rows.get(self._node.name, {})
        chosen: dict[str, Acceptor] = {}
        left: list[str] = []
        for key, need, copies in zip(keys, self._needs(keys), _copies(rows, keys), strict=True):
            row = copies[0]
            try:
                if row and copies.count(row) >= need:
                    if own.get(key) != row:
                        chosen[key] = _decode(row)
                        self.bytes += len(row)
                elif not self._is_same_ballot(own.get(key), copies, need):
                    if acceptor := chosen_among([_decode(copy) for copy in copies if copy], need):
                        chosen[key] = acceptor
                        self.bytes += len(row)
                    else:
                        left.append(key)
            except DecodeError:
                left.append(key)
        if is_full(self._node):  # the slower way looks at the room for each key
            return len(keys), sorted([*left, *chosen])
        if chosen:
            sometimes("registers moved as rows", *chosen)
        return len(keys), left + self._replica.learn_all(chosen)

    def _is_same_ballot(self, own: bytes | None, copies: Sequence[bytes], need: int) -> bool:
        """Whether this node is a witness itself, and the `copies` only differ in promises that it has made
        anyway. That is common, because a copy gets a higher promise."""
        if not own or len(copies) < need or not all(copies):
            return False
        floor, ours = self._replica.floor, _decode_ballots(own)
        for copy in copies:
            if copy is not own:
                theirs = _decode_ballots(copy)
                if theirs.accepted != ours.accepted or (floor < theirs.promised > ours.promised):
                    return False
        return True

    def _needs(self, keys: Sequence[str]) -> list[int]:
        """How many of each key's old owners must agree."""
        sizes = set(map(overlap, self._old_lists))
        if len(sizes) == 1:
            return [*sizes] * len(keys)
        return [overlap(lists[0]) for lists in self._place.replicas_of(keys)]

    # The slower way ----------------------------------------------------------------------------------

    def _by_old_owners(self, keys: Sequence[str]) -> dict[tuple[str, ...], list[str]]:
        by_list: dict[tuple[str, ...], list[str]] = {}
        for key, lists in zip(keys, self._place.replicas_of(keys), strict=True):
            if len(lists) > 1 and self._node.name in pullers(*lists):
                by_list.setdefault(tuple(sorted(lists[0])), []).append(key)
        return by_list

    def _move_slowly(self, old: tuple[str, ...], keys: list[str]) -> Procedure[None]:
        """Moves the registers of `keys` from their `old` owners, unless there is a newer layout before. That
        is needed even for those without a state: the new owners must keep the promises of the old ones."""
        place = self._place
        while keys and place is self._node.placement:
            left: dict[str, int] = {}
            without_room: list[str] = []
            for witnesses in self._asked_for(old):
                copied = yield from copy_chosen(self._node, self._replica, self._allowance, witnesses, keys)
                if place is not self._node.placement:
                    return
                self._sources.doubt(copied.silent)
                self.bytes += copied.bytes
                keys, left = list(copied.left), copied.left
                without_room += copied.without_room
            if keys and self._node.write_refusal(uses_reserve=True) is None:
                sometimes("a register that moved was chosen anew", *keys)
                settled = set((yield from settle_many(self._node, left, _owners_and_this_node)))
                keys = [key for key in keys if key not in settled]
            keys += without_room
            if keys:
                yield Sleep(ROOM_NANOS if without_room else RETRY_NANOS)

    def _asked_for(self, old: tuple[str, ...]) -> list[Group]:
        """The old owners that are asked for their acceptors: first as few as possible, because each of them
        sends the values, and then all that answer."""
        is_doubtful = self._sources.is_doubtful
        need = overlap(old)
        best = sorted(old, key=lambda name: (is_doubtful(name), name != self._node.name))
        answering = tuple([name for name in old if not is_doubtful(name)])
        fewest = Group(tuple(best[:need]), need)
        return [fewest, Group(answering, need)] if len(answering) > need else [fewest]


def _copies(rows: dict[str, Rows], keys: list[str]) -> Iterable[Sequence[bytes]]:
    """For each key, the rows of the witnesses that have named it."""
    if all(len(held) == len(keys) for held in rows.values()):  # they have the same keys, in the same order
        return zip(*[held.values() for held in rows.values()], strict=True)
    copies: dict[str, list[bytes]] = {key: [] for key in keys}
    for held in rows.values():
        for key, row in held.items():
            copies[key].append(row)
    return copies.values()


def _end(page: Pulled) -> str:
    """The key up to which the page is complete."""
    return page.through if page.more else LAST_KEY


def _rows(page: Pulled, after: str, through: str) -> Rows:
    """The part of the page between the two keys."""
    part = slice(bisect_right(page.registers, after), bisect_right(page.registers, through))
    if len(page.rows) != len(page.registers):
        return dict.fromkeys(page.registers[part], b"")
    return dict(zip(page.registers[part], page.rows[part], strict=True))


def _owners_and_this_node(c: RequestContext, key: str) -> QuorumSource:
    """The quorums for a register that this node pulls. They include this node, so that it gets the state even
    if the owners that stay are a majority."""
    pulls = Group((c.node.name,), 1)
    epoch, groups = owners(c, key)()
    return lambda: Quorums(epoch, (*groups, pulls))
