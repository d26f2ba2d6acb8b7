"""The hashes of plain objects, which must not depend on the heap."""

import pytest

from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]
ORDERS = """
import os
class Plain:
    def method(self): pass
class Slotted:
    __slots__ = ()
class Unrelated: pass
ballast = [(Plain(), Slotted(), object(), hash(Unrelated())) for _ in range(int(os.environ["BALLAST"]))]
del ballast[::3]
for make in (Plain, Slotted, object, lambda: Plain().method, lambda: type("Made", (), {}), lambda: lambda: 0):
    for _ in range(2):  # the second objects reuse the memory of the first
        numbers = {make(): number for number in range(20)}
        print([numbers[each] for each in set(numbers)])
"""
STABLE = """
class Plain: pass
known = {each: hash(each) for each in [Plain() for _ in range(30_000)]}
known = dict(list(known.items())[::7])
more = {Plain() for _ in range(30_000)}
print(all(hash(each) == object.__hash__(each) == before for each, before in known.items()))
print(len(set(map(hash, more)) | set(known.values())) == len(more) + len(known))
"""


def test_order_ignores_the_heap(tmp_path):
    with Machine(tmp_path) as machine:
        first, second = (machine.run(ORDERS, BALLAST=count) for count in ("0", "1234"))
    assert first == second
    assert len(set(first.splitlines())) == 12


def test_hashes_last_and_differ(tmp_path):
    with Machine(tmp_path) as machine:
        assert machine.run(STABLE).split() == ["True", "True"]
