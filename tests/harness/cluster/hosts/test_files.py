"""Nodes that do not start with damaged files."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from stormcellar.harness.cluster.hosts.files import FileDamage
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.base import Site, System


class Broken(FileDamage):
    """Its only node ends at each start until it is wiped."""

    name, nodes, spares = "broken", ("n1",), ()

    def __init__(self, begins_anew: bool) -> None:
        super().__init__()
        serves, data = self.answer, lambda site: "/data"
        system = SimpleNamespace(name="etcd", begins_anew=begins_anew, serves=serves, data=data)
        self.system = cast(System, system)
        self.sites = {"n1": cast(Site, None)}
        self.wiped = False
        self._deaths.excused.update(self.nodes)

    async def answer(self, site: Site) -> bool:
        return True

    async def bring_up(self, nodes: Sequence[str], limit_s: float) -> None:
        if not self.wiped:
            self.died("n1", "node n1: etcd ended")
            raise ClusterError("node n1: etcd ended")

    async def _look(self, node: str) -> None: ...

    async def each(self, operation: str, args: Mapping[str, Any]) -> dict[str, Any]:
        self.wiped |= "n1" in args
        return {}


def test_damaged_node_keeps_its_data() -> None:
    cluster = Broken(begins_anew=False)
    with pytest.raises(ClusterError, match=r"^node n1: etcd ended; its data is not deleted, as "):
        trio.run(cluster.start, ("n1",))
    assert not cluster.wiped
    assert cluster.unexpected_deaths() == []
    assert cluster.notes() == ["node n1: etcd ended. It stayed down, as its files had been damaged"]


def test_undamaged_node_that_does_not_start() -> None:
    cluster = Broken(begins_anew=False)
    cluster._deaths.excused.clear()
    with pytest.raises(ClusterError, match=r"^node n1: etcd ended$"):
        trio.run(cluster.start, ("n1",))
    assert cluster.unexpected_deaths() == ["node n1: etcd ended"]
    assert cluster.notes() == []


def test_damaged_node_may_begin_anew() -> None:
    cluster = Broken(begins_anew=True)
    assert trio.run(cluster.start, ("n1",)).detail.endswith("n1 started with no data")
    assert cluster.notes() == []
