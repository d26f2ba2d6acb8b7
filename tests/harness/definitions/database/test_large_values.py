"""Padded values: their sizes, their way back, and when a search uses them."""

import shutil
import sys

import pytest

from stormcellar import Client, Database, LargeValues, Node
from stormcellar.checkers.history import Op
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.harness.core.runner.operation import perform
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.workloads.set import SetWorkload

NODE = Node("n1", "127.0.0.1", 8000, ".", "127.0.0.1")
ELEMENTS = list(range(1, 41))


class Sets(Client):
    heavy = LargeValues(size_kib=16)

    def add(self, key, element):
        self.database.stored.append(self.padded(str(element)))

    def read(self, key):
        return [self.unpadded(text) for text in self.database.stored]


class Memory(Database):
    client, port = Sets, 8000
    run = {"nodes": 3, "workload": "set"}  # noqa: RUF012

    def __init__(self):
        self.stored = []

    def commands(self, node, nodes):
        return {"idle": "sleep 60"}


async def added_and_read(database, behaviours, change=lambda text: text, value_size=0):
    workload = SetWorkload("set", "linearizable")
    workload.behaviours, workload.value_size = behaviours, value_size
    session = await ClientSession.open(Sets(database, NODE, [NODE]), lambda: None, 60)
    for element in ELEMENTS:
        await perform(workload, session, Op(f="add", key="s", value=element), 60)
    database.stored = [change(text) for text in database.stored]
    read = await perform(workload, session, Op(f="read", key="s"), 60)
    await session.close()
    return read


async def test_padding_stays_out_of_history():
    assert (await added_and_read(database := Memory(), ("heavy",))).value == ELEMENTS
    assert {len(text) // 1024 for text in database.stored} == {0, 2, 16}


@pytest.mark.parametrize("size", [32, 33, 100_000])
async def test_values_have_exact_size(size):
    assert (await added_and_read(database := Memory(), (), value_size=size)).value == ELEMENTS
    assert {len(text) for text in database.stored} == {size}


async def test_values_are_small_by_default():
    assert (await added_and_read(database := Memory(), ())).value == ELEMENTS
    assert database.stored == [str(element) for element in ELEMENTS]


@pytest.mark.parametrize("change", [lambda text: text[:1000], lambda text: text.replace("f", "g")])
@pytest.mark.parametrize("size", [0, 2000])
async def test_damaged_padding_is_garbled(change, size):
    assert kind_of((await added_and_read(Memory(), ("heavy",), change, size)).error) is ErrorKind.GARBLED


@pytest.mark.parametrize(
    ("given", "expected"),
    [({"faults": ("files:flip",)}, {("heavy",)}), ({"situation": "contention", "faults": ()}, {()})],
)
def test_search_fits_values_to_round(given, expected, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    shutil.copy(__file__, "padded_sets.py")
    monkeypatch.setitem(sys.modules, "padded_sets", sys.modules[__name__])
    given = {"system": "padded_sets:Memory", "cluster": "netns", **given}
    assert {drawn(given, seed)[0].behaviours for seed in range(6)} == expected
