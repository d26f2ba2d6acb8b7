"""Hash trees over this node's records, one for each node with which it shares keys (Merkle 1987; DeCandia et
al. 2007, Dynamo, section 4.7).

A tree has `FAN_OUT` branches of `FAN_OUT` leaves; a key's hash determines its leaf. A tree node is not a hash
of its children's hashes, but the *sum*, modulo 2**64, of the digests of all records below it (Bellare and
Micciancio 1997, "A New Paradigm for Collision-Free Hashing", AdHash). So a changed record costs one addition
in each of its trees, whatever the number of keys. Different contents have equal sums with a probability of
2**-64. Equal sums can be forged, so the trees detect damage and delay, not malice.

The keys of a leaf are in slots of a few keys each. Slots grow by linear hashing (Litwin 1980): when there are
too many keys, the next slot in turn gives half of its keys to a new one, so a tree grows by a few keys at a
time. Nodes with different numbers of slots compare by the smaller number.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import Final

from msgspec.msgpack import Encoder

from stormcellar.store.core.messages import DataRecord
from stormcellar.store.core.messages.repair import FAN_OUT, LEAVES, SPLITS_MAX
from stormcellar.store.core.ownership.ring import position

SLOT_KEYS: Final = 16
"""The average number of keys in a slot."""
MASK: Final = (1 << 64) - 1
_SIZE_MASK: Final = (1 << 32) - 1
_GROUP_SHIFT: Final = 160
_WITHOUT_GROUP: Final = (1 << _GROUP_SHIFT) - 1
_encode: Final = Encoder().encode

Sharers = Callable[[str], tuple[str, ...]]
"""The other replicas of a key."""
SharersAt = Callable[[str, int], tuple[str, ...]]
"""The same for a key and its position."""


def digest_of(key: str, record: DataRecord) -> int:
    """A 64-bit digest of `key` and its record, the same on every node."""
    return int.from_bytes(blake2b(_encode((key, record)), digest_size=8).digest(), "big")


def place(key: str, splits: int = 0) -> tuple[int, str]:
    """The sort key of listings: the slot (with `2**splits` slots in each leaf), and the key. The slot uses
    the other end of the hash than the ring position, so that the keys of a few arcs still fill all slots."""
    return position(key) % (LEAVES << splits), key


class Forest:
    """All trees of a node. After a change of the `sharers` (`share`), the trees are rebuilt from the digests,
    some slots at a time (`grow`), and are valid once they are `whole`."""

    def __init__(self) -> None:
        self._sharers: SharersAt = lambda key, at: ()
        self._points: Sequence[int] = ()
        self._arc_groups: list[int] = []
        """The index of the sharers before each of the `_points`, and after the last."""
        self._groups: list[tuple[str, ...]] = []
        self._numbers: dict[tuple[str, ...], int] = {}
        """The index in `_groups` of each group of sharers."""
        self._held: list[dict[str, int]] = [{}] * LEAVES
        """By slot and key: the digest in the low 64 bits, the key's position in the next 64, its size in the
        next 32, and the index of its sharers above. One number saves memory, and splits compute nothing
        again. Empty slots may be the same object."""
        self._trees: dict[str, array[int]] = {}
        """The digests of all slots, by the node that shares them. Those of leaves and branches are sums."""
        self._grown = LEAVES
        self.keys = 0
        self.live_keys = self.bytes = 0
        """The number of keys that have a size, and the sum of those sizes."""

    @property
    def whole(self) -> bool:
        return self._grown == len(self._held)

    @property
    def splits(self) -> int:
        """Each leaf has at least `2**splits` slots."""
        return min(SPLITS_MAX, (len(self._held) // LEAVES).bit_length() - 1)

    def share(self, sharers: Sharers) -> None:
        self.share_at(lambda key, at: sharers(key))

    def share_at(self, sharers: SharersAt, points: Sequence[int] = ()) -> None:
        """As `share`, but no key has to be hashed again. If there are `points`, all keys between two of these
        positions have the same sharers."""
        self._sharers = sharers
        self._points, self._arc_groups = (), []
        if points:
            self._arc_groups = [self._group("", at) for at in (0, *points)]
            self._points = points
        self._trees.clear()
        self._grown = 0

    def grow(self, keys_max: int) -> None:
        """Adds further slots to the trees, up to `keys_max` keys or `LEAVES` slots."""
        keys, points, arc_groups = 0, self._points, self._arc_groups
        for slot, held in enumerate(self._held[self._grown : self._grown + LEAVES], self._grown):
            self._grown += 1
            if not held:
                continue
            sums: dict[int, int] = {}
            for key, entry in held.items():
                at = entry >> 64 & MASK
                group = arc_groups[bisect_right(points, at)] if points else self._group(key, at)
                if group != entry >> _GROUP_SHIFT:
                    held[key] = group << _GROUP_SHIFT | entry & _WITHOUT_GROUP
                sums[group] = sums.get(group, 0) + entry
            for group, total in sums.items():
                self._add(slot, group, total & MASK)
            keys += len(held)
            if keys >= keys_max:
                break

    def put(self, key: str, digest: int | None, size: int = 0) -> None:
        """Sets the digest of a key; None: the key is gone. `size` is 0 if it is gone or deleted."""
        hashed = position(key)
        slot = self._slot(hashed)
        held = self._held[slot]
        before = held.get(key)
        if before is None and digest is None:
            return
        group = self._group(key, hashed) if before is None else before >> _GROUP_SHIFT
        if not held:
            held = self._held[slot] = {}
        if digest is None:
            del held[key]
        else:
            held[key] = group << _GROUP_SHIFT | size << 128 | hashed << 64 | digest
        self.keys += (digest is not None) - (before is not None)
        size_before = (before or 0) >> 128 & _SIZE_MASK
        if size != size_before:
            self.bytes += size - size_before
            self.live_keys += (size > 0) - (size_before > 0)
        if slot < self._grown:
            self._add(slot, group, (digest or 0) - ((before or 0) & MASK))
        if self.keys > SLOT_KEYS * len(self._held) and self.whole:
            self._split()

    def digest(self, key: str) -> int | None:
        return self.digest_at(key, position(key))

    def digest_at(self, key: str, at: int) -> int | None:
        """As `digest`, for a caller that knows the key's position."""
        entry = self._held[self._slot(at)].get(key)
        return None if entry is None else entry & MASK

    def size(self, key: str) -> int:
        return self._held[self._slot(position(key))].get(key, 0) >> 128 & _SIZE_MASK

    def sums(self, peer: str, count: int) -> list[int]:
        """The digests shared with `peer`, by the keys' positions modulo `count`, which divides `LEAVES`."""
        tree = self._trees.get(peer, _NO_KEYS)
        return [sum(tree[first::count]) & MASK for first in range(count)]

    def branches(self, peer: str) -> list[int]:
        """The digests of all branches shared with `peer`."""
        tree = self._trees.get(peer, _NO_KEYS)
        return [
            sum([sum(tree[start : start + FAN_OUT]) for start in range(first, len(tree), LEAVES)]) & MASK
            for first in range(0, LEAVES, FAN_OUT)
        ]

    def leaves(self, peer: str, branches: Sequence[int]) -> list[int]:
        """The digests of all leaves of `branches`, one branch after the other."""
        leaves = [leaf for branch in branches for leaf in range(branch * FAN_OUT, (branch + 1) * FAN_OUT)]
        return self.slots(peer, leaves, 0)

    def slots(self, peer: str, slots: Sequence[int], splits: int) -> list[int]:
        """The digests of `slots`, with `2**splits` slots in each leaf; `splits` is at most `self.splits`."""
        tree = self._trees.get(peer, _NO_KEYS)
        return [sum(tree[slot :: LEAVES << splits]) & MASK for slot in slots]

    def listing(
        self, peer: str, slots: Sequence[int], after: str, limit: int, splits: int = 0
    ) -> list[tuple[str, int]]:
        """The first `limit` keys, with digests, that are shared with `peer` in `slots` and come after the key
        `after` (empty: from the first), in the order of `place`."""
        first = place(after, splits)[0] if after else 0
        found: list[tuple[str, int]] = []
        for slot in sorted(set(slots)):
            if slot < first:
                continue
            held: dict[str, int] = {}
            for own in self._held[slot :: LEAVES << splits]:
                held |= own
            least = after if slot == first else ""
            keys = sorted(
                [
                    key
                    for key, entry in held.items()
                    if key > least and peer in self._groups[entry >> _GROUP_SHIFT]
                ]
            )
            found += [(key, held[key] & MASK) for key in keys[: limit - len(found)]]
            if len(found) == limit:
                break
        return found

    def _group(self, key: str, at: int) -> int:
        if self._points:
            return self._arc_groups[bisect_right(self._points, at)]
        sharers = self._sharers(key, at)
        number = self._numbers.get(sharers)
        if number is None:
            number = self._numbers[sharers] = len(self._groups)
            self._groups.append(sharers)
        return number

    def _slot(self, hashed: int) -> int:
        """The slot of a position. In each round of growth some slots are split before others."""
        size = 1 << len(self._held).bit_length()
        slot = hashed % size
        return slot if slot < len(self._held) else slot - size // 2

    def _split(self) -> None:
        """The next slot in turn gives the keys with the next bit set to a new slot."""
        new = len(self._held)
        bit = 1 << new.bit_length() - 1
        old = new - bit
        kept: dict[str, int] = {}
        moved: dict[str, int] = {}
        for key, entry in self._held[old].items():
            (moved if entry >> 64 & bit else kept)[key] = entry
        self._held[old] = kept
        self._held.append(moved)
        self._grown += 1
        for tree in self._trees.values():
            tree.append(0)
        for entry in moved.values():
            digest = entry & MASK
            for peer in self._groups[entry >> _GROUP_SHIFT]:
                slots = self._trees[peer]
                slots[old] = (slots[old] - digest) & MASK
                slots[new] = (slots[new] + digest) & MASK

    def _add(self, slot: int, group: int, difference: int) -> None:
        for peer in self._groups[group]:
            tree = self._trees.get(peer)
            if tree is None:
                tree = self._trees[peer] = array("Q", bytes(8 * len(self._held)))
            tree[slot] = (tree[slot] + difference) & MASK


_NO_KEYS: Final = array("Q")
