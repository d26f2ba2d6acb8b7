"""Pages are bounded by count and by bytes."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.store.core.messages import Note
from stormcellar.store.core.options import MS
from stormcellar.store.core.pages import PAGE_BYTES, PAUSE_NANOS, pages, rest, walk
from tests.support.scripted_driver import ScriptedDriver


@given(st.lists(st.integers(0, 30)), st.integers(1, 5), st.integers(1, 40))
def test_pages_keep_both_limits(sizes, count_max, bytes_max):
    made = list(pages(sizes, int, count_max, bytes_max))
    assert [size for page in made for size in page] == sizes
    for page in made:
        assert 0 < len(page) <= count_max
        assert sum(page) <= bytes_max or len(page) == 1


@pytest.mark.parametrize(("size", "slices"), [(1, [4, 4, 2]), (PAGE_BYTES // 2, [2, 2, 2, 2, 2])])
def test_walk_pauses_after_each_page(size, slices):
    cluster = ScriptedDriver(1)
    cluster.disks["n1"].update({f"x/{number}": Note(0) for number in range(10)})
    visited = [[]]

    def visit(key):
        visited[-1].append(key)
        return size

    for pause in walk(cluster.nodes["n1"], "x/", visit, count=4):
        if pause.nanos >= PAUSE_NANOS:
            visited.append([])
    assert [len(keys) for keys in visited] == slices
    assert [key for keys in visited for key in keys] == list("0123456789")


def test_rest_begins_after_the_work():
    node = SimpleNamespace(now=0)
    resting = rest(node)
    next(resting)
    node.now = 30 * MS
    assert next(resting).nanos == 30 * MS
