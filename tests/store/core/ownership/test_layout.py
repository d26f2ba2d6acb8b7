"""The data that move between layouts, compared with a naive check of every key; and the intersection of
quorums."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.store.core.messages import Bucket, Layout, Member
from stormcellar.store.core.ownership.changes import completed, joint
from stormcellar.store.core.ownership.layout import Placement, first_layout, pullers
from stormcellar.store.core.ownership.moves import CIRCLE, arcs, balance, moved_share, moving, pulling
from stormcellar.store.core.ownership.ring import position
from tests.support.seeds import examples

NAMES = [f"n{i}" for i in range(1, 9)]
KEYS = [f"{bucket}key-{i}" for i in range(15) for bucket in ("", "b/")]


def alive(node: str) -> bool:
    return True


@st.composite
def moves(draw: st.DrawFn) -> Layout:
    """A joint layout in which some nodes join or leave, or a bucket is new."""
    before = draw(st.lists(st.sampled_from(NAMES), min_size=1, max_size=6, unique=True))
    after = draw(st.lists(st.sampled_from(NAMES), min_size=1, max_size=6, unique=True))
    bucket = Bucket("b", draw(st.integers(1, 6)), "lww")
    held = draw(st.sampled_from([(), (bucket,)]))
    first = first_layout(before, draw(st.integers(1, 5)), draw(st.integers(1, 4)), held)
    buckets = draw(st.sampled_from([None, (Bucket("b", draw(st.integers(1, 6)), "lww"),)]))
    if buckets is not None:
        after = before
    return joint(first, tuple([Member(name) for name in after]), alive, buckets)


@given(moves())
def test_arcs_cover_circle_once(layout: Layout) -> None:
    before, after = Placement(layout).rings
    found = list(arcs(before, after, 3, 3))
    assert sum((arc.high - arc.low) % CIRCLE or CIRCLE for arc in found) == CIRCLE
    assert sum(arc.share for arc in found) == pytest.approx(1.0)


@given(moves())
def test_moving_arcs_match_moving_keys(layout: Layout) -> None:
    place = Placement(layout)
    found = moving(place)
    for key in KEYS:
        at = position(key)
        lists = place.replicas(key)
        here = [
            arc
            for arc in found
            if (arc.low <= at < arc.high or (arc.low >= arc.high and (at >= arc.low or at < arc.high)))
            and (arc.old, arc.new) == lists
        ]
        assert [arc.pullers for arc in here[:1]] == ([place.pullers(key)] if place.pullers(key) else [])
        assert set(place.pullers(key)) <= set(pulling(place))


@given(moves())
def test_joint_placement_matches_stable_layouts(layout: Layout) -> None:
    place, end = Placement(layout), Placement(completed(layout, alive))
    for key in KEYS:
        assert place.replicas(key)[-1] == end.replicas(key)[0]
        assert place.bucket(key).conflict in ("lww",)


def majorities(nodes: tuple[str, ...]) -> list[frozenset[str]]:
    return [frozenset(some) for some in combinations(nodes, len(nodes) // 2 + 1)]


@settings(max_examples=examples(40))
@given(moves())
def test_quorums_of_adjacent_epochs_intersect(layout: Layout) -> None:
    """Those of the two stable layouts need not intersect, so registers are chosen anew in between."""
    place, end = Placement(layout), Placement(completed(layout, alive))
    for key in KEYS[:6]:
        old, new = place.replicas(key)[0], place.replicas(key)[-1]
        both = [one | other for one in majorities(old) for other in majorities(new)]
        for quorum in both:
            assert all(quorum & other for other in majorities(old))
            assert all(quorum & other for other in majorities(end.replicas(key)[0]))


@settings(max_examples=examples(60))
@given(moves())
def test_majority_keeps_data_after_pull(layout: Layout) -> None:
    """For each majority of the old owners with a write, and each majority that is pulled from, every majority
    of the new owners has the write."""
    place = Placement(layout)
    for key in KEYS[:6]:
        old, new = place.replicas(key)[0], place.replicas(key)[-1]
        if old == new:
            continue
        for holders in majorities(old):
            having = (holders & set(new)) | set(place.pullers(key))
            assert all(having & reading for reading in majorities(new))


@pytest.mark.parametrize(
    ("old", "new", "who"),
    [
        ("abc", "abd", "d"),
        ("abc", "ab", "ab"),
        ("ab", "abc", "c"),
        ("abc", "cab", ""),
        ("abc", "de", "de"),
        ("abc", "bd", "bd"),
    ],
)
def test_who_pulls(old: str, new: str, who: str) -> None:
    assert pullers(tuple(old), tuple(new)) == tuple(who)


def grown(n: int, vnodes: int = 64) -> tuple[Placement, Placement]:
    names = [f"n{i}" for i in range(1, n + 2)]
    return Placement(first_layout(names[:n], 3, vnodes)), Placement(first_layout(names, 3, vnodes))


@pytest.mark.parametrize("n", [3, 5, 10, 20])
def test_moved_share_of_join_and_leave(n: int) -> None:
    before, after = grown(n)
    for moved in (moved_share(before, after), moved_share(after, before)):
        assert 0.6 / (n + 1) < moved < 1.5 / (n + 1)


@pytest.mark.parametrize("buckets", [(), (Bucket("b", 3, "set"),), (Bucket("b", 2, "set"),)])
def test_many_keys_are_placed_like_one(buckets: tuple[Bucket, ...]) -> None:
    layout = first_layout(["n1", "n2", "n3", "n4"], 3, 8, buckets)
    place = Placement(replace(layout, next=layout.owners[1:]))
    keys = [f"{start}{number}" for start in ("", "b/") for number in range(300)]
    expected = [
        tuple(dict.fromkeys([ring.preference(key, place.bucket(key).n) for ring in place.rings]))
        for key in keys
    ]
    assert place.replicas_of(keys) == expected
    for is_wanted in (bool, lambda lists: "n1" in lists[0], lambda lists: "n1" in lists[-1]):
        selected = [key for key, lists in zip(keys, expected, strict=True) if is_wanted(lists)]
        assert place.select(keys, is_wanted) == selected
        assert place.may_have(is_wanted) or not selected


def test_ring_shares_match_many_keys() -> None:
    place = Placement(first_layout(NAMES[:5], 3, 16))
    shares = balance(place)
    assert sum(shares.values()) == pytest.approx(1.0)
    counts = dict.fromkeys(shares, 0)
    for i in range(20_000):
        for node in place.replicas(f"key-{i}")[0]:
            counts[node] += 1
    for node, share in shares.items():
        assert counts[node] / 60_000 == pytest.approx(share, abs=0.01)


def test_remembered_lists_match_the_rings() -> None:
    stable = first_layout(["n1", "n2", "n3", "n4"], 3, 4, (Bucket("one", 1, "lww"),))
    buckets = (*stable.buckets, Bucket("two", 2, "lww"))
    place = Placement(replace(stable, next=stable.owners[1:], next_buckets=buckets))
    keys = [f"{prefix}{number}" for number in range(200) for prefix in ("", "one/", "two/", "other/", "é")]
    expected = [place._replicas(key, position(key)) for key in keys]
    assert place.replicas_of(keys) == expected
    assert [place.replicas(key) for key in keys] == expected
