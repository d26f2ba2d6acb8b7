"""Hash trees show exactly the differing leaves, for any order of changes."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.store.core.messages import Cell, Count, DataRecord
from stormcellar.store.core.messages.repair import FAN_OUT, LEAVES
from stormcellar.store.core.ownership.ring import position
from stormcellar.store.core.repair import merkle
from stormcellar.store.core.repair.merkle import Forest, digest_of, place

KEYS = [f"k{i}" for i in range(40)]
PEERS = ("b", "c", "d")

keys = st.sampled_from(KEYS)
data = st.one_of(
    st.builds(lambda at, value: Cell((at, 0, "a"), value), st.integers(0, 3), st.sampled_from([None, b"x"])),
    st.builds(lambda by: Count((("a", by, 0),)), st.integers(0, 2)),
)
contents = st.dictionaries(keys, data, max_size=20)
changes = st.lists(st.tuples(keys, st.none() | data), max_size=60)


def sharers(key: str) -> tuple[str, ...]:
    return tuple([peer for i, peer in enumerate(PEERS) if int(key[1:]) % (i + 2)])


def other_sharers(key: str) -> tuple[str, ...]:
    return PEERS[int(key[1:]) % 3 :]


def grown(held: dict[str, DataRecord], share=sharers) -> Forest:  # type: ignore[no-untyped-def]
    forest = Forest()
    forest.share(share)
    forest.grow(LEAVES)
    for key, record in held.items():
        forest.put(key, digest_of(key, record))
    return forest


def leaf_of(key: str) -> int:
    return place(key)[0]


def all_leaves(forest: Forest, peer: str) -> list[int]:
    return forest.leaves(peer, range(FAN_OUT))


@given(contents, contents)
def test_trees_differ_in_changed_leaves(ours: dict[str, DataRecord], theirs: dict[str, DataRecord]) -> None:
    a, b = grown(ours), grown(theirs)
    for peer in PEERS:
        differing = {
            leaf_of(key) for key in KEYS if ours.get(key) != theirs.get(key) and peer in sharers(key)
        }
        leaves = zip(all_leaves(a, peer), all_leaves(b, peer), strict=True)
        assert {leaf for leaf, (our, their) in enumerate(leaves) if our != their} == differing
        branches = zip(a.branches(peer), b.branches(peer), strict=True)
        found = {branch for branch, (our, their) in enumerate(branches) if our != their}
        assert found == {leaf // FAN_OUT for leaf in differing}


@given(contents, changes)
def test_updated_tree_equals_new_one(
    held: dict[str, DataRecord], changes: list[tuple[str, DataRecord | None]]
) -> None:
    forest = grown(held)
    for key, record in changes:
        forest.put(key, None if record is None else digest_of(key, record))
        if record is None:
            held.pop(key, None)
        else:
            held[key] = record
    assert forest.keys == len(held)
    for peer in PEERS:
        assert all_leaves(forest, peer) == all_leaves(grown(held), peer)


@given(contents, changes, st.integers(1, 5))
def test_forest_after_layout_change(
    held: dict[str, DataRecord], changes: list[tuple[str, DataRecord | None]], step: int
) -> None:
    forest = grown(held)
    forest.share(other_sharers)
    for key, record in changes:
        forest.grow(step)
        forest.put(key, None if record is None else digest_of(key, record))
        if record is None:
            held.pop(key, None)
        else:
            held[key] = record
    while not forest.whole:
        forest.grow(step)
    for peer in PEERS:
        assert all_leaves(forest, peer) == all_leaves(grown(held, other_sharers), peer)


@given(contents, st.sampled_from(PEERS), st.integers(1, 4))
def test_listing_by_pages(held: dict[str, DataRecord], peer: str, limit: int) -> None:
    forest = grown(held)
    leaves = [leaf_of(key) for key in KEYS[:25]]
    listed: list[tuple[str, int]] = []
    while page := forest.listing(peer, leaves, listed[-1][0] if listed else "", limit):
        assert len(page) <= limit
        listed += page
    expected = [key for key in held if leaf_of(key) in leaves and peer in sharers(key)]
    assert [key for key, _ in listed] == sorted(expected, key=place)
    assert all(digest == digest_of(key, held[key]) for key, digest in listed)


@pytest.mark.slow
def test_keys_of_arc_fill_slots() -> None:
    """Keys with similar hashes do not share slots."""
    counts: dict[int, int] = {}
    keys = [key for key in map(str, range(330_000)) if position(key) >> 61 == 5]
    for key in keys:
        slot = place(key, 1)[0]
        counts[slot] = counts.get(slot, 0) + 1
    assert len(counts) > 0.99 * 2 * LEAVES
    assert max(counts.values()) < 20


def differences(a: Forest, b: Forest, peer: str) -> tuple[dict[str, tuple[int | None, int | None]], int]:
    """The differing keys with both digests, found like nodes find them, and the number of listed keys."""
    splits = min(a.splits, b.splits)
    slots = [
        leaf + i * LEAVES
        for leaf in unlike(all_leaves(a, peer), all_leaves(b, peer))
        for i in range(1 << splits)
    ]
    differ = [slots[i] for i in unlike(a.slots(peer, slots, splits), b.slots(peer, slots, splits))]
    ours, theirs = [dict(forest.listing(peer, differ, "", 1 << 30, splits)) for forest in (a, b)]
    found = {
        key: (ours.get(key), theirs.get(key)) for key in ours | theirs if ours.get(key) != theirs.get(key)
    }
    return found, len(ours) + len(theirs)


def unlike(a: list[int], b: list[int]) -> list[int]:
    return [i for i, (our, their) in enumerate(zip(a, b, strict=True)) if our != their]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "common", "only_a", "only_b", "changed"),
    [
        (1, 40_000, 5, 5, 20),
        (2, 20_000, 0, 15_000, 10),
        (3, 0, 3, 30_000, 0),
        (4, 9_000, 1, 0, 0),
        (5, 17_000, 0, 0, 0),
    ],
)
def test_differences_among_many_keys(
    monkeypatch: pytest.MonkeyPatch, seed: int, common: int, only_a: int, only_b: int, changed: int
) -> None:
    monkeypatch.setattr(merkle, "SLOT_KEYS", 2)
    rng = random.Random(seed)
    keys = [f"k{number}" for number in rng.sample(range(1 << 40), common + only_a + only_b)]
    a, b = Forest(), Forest()
    held = {key: rng.getrandbits(64) for key in keys}
    for forest, own in ((a, keys[: common + only_a]), (b, keys[:common] + keys[common + only_a :])):
        forest.share(sharers)
        forest.grow(1)
        for key in rng.sample(own, len(own)):
            forest.put(key, held[key])
    a.share(sharers)
    while not a.whole:
        a.grow(1_000)
    for key in keys[:changed]:
        b.put(key, held[key] ^ 1)
    for peer in PEERS:
        shared = {key for key in keys if peer in sharers(key)}
        expected = {key: (held[key], held[key] ^ 1) for key in keys[:changed]}
        expected |= {key: (held[key], None) for key in keys[common : common + only_a]}
        expected |= {key: (None, held[key]) for key in keys[common + only_a :]}
        found, listed = differences(a, b, peer)
        assert found == {key: digests for key, digests in expected.items() if key in shared}
        assert listed <= 16 * len(found)
