"""What the harness does as the operator of the bundled store."""

import pytest

from stormcellar.harness.bundled_store.operator import Operator


class ThreeNodes:
    nodes = ("n1", "n2", "n3")

    def __init__(self, damaged):
        self.was_damaged = damaged.__contains__
        self.emptied = []

    async def begin(self, node, afresh):
        if afresh:
            self.emptied.append(node)


@pytest.mark.parametrize(
    ("damaged", "refusing", "emptied"),
    [(["n2"], ["n2"], ["n2"]), (["n2"], [], []), (["n1"], ["n2"], []), (["n1", "n2"], ["n1", "n2"], [])],
)
async def test_only_damaged_older_copy_is_emptied(monkeypatch, damaged, refusing, emptied):
    async def status(self, node):
        return {"standing": "rolled-back" if node in refusing else "serves"}

    monkeypatch.setattr(Operator, "_node_status", status)
    cluster = ThreeNodes(damaged)
    await Operator(cluster).rebuild_older_copy()
    assert cluster.emptied == emptied
