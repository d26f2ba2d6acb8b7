"""Nodes that do not start with damaged files."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace

import pytest
import trio

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.base import Site
from tests.support.made_up_hosts import MadeUpHosts


class Broken(MadeUpHosts):
    """Its only node ends at each start until it is wiped."""

    def __init__(self, begins_anew: bool) -> None:
        serves, data = self._serves, lambda site: "/data"
        system = SimpleNamespace(name="etcd", begins_anew=begins_anew, serves=serves, data=data)
        looked = {"nodes": {}, "logs": {}, "outgrown": [], "processors": [0, 0]}
        super().__init__(("n1",), {"look": looked}, system, state="down")
        self._processes.bring_up = self._bring_up
        self.deaths.excused.update(self.nodes)

    @property
    def wiped(self) -> bool:
        return any(operation == "wipe" for _, operation, _ in self.asked)

    async def _serves(self, site: Site) -> bool:
        return True

    async def _bring_up(self, nodes: Sequence[str], limit_s: float) -> None:
        if not self.wiped:
            self.died("n1", "node n1: etcd ended")
            raise ClusterError("node n1: etcd ended")


def test_damaged_node_keeps_its_data() -> None:
    cluster = Broken(begins_anew=False)
    with pytest.raises(ClusterError, match=r"^node n1: etcd ended; its data is not deleted, as "):
        trio.run(cluster.start, ("n1",))
    assert not cluster.wiped
    assert cluster.unexpected_deaths() == []
    assert cluster.notes() == ["node n1: etcd ended. It stayed down, as its files had been damaged"]


def test_undamaged_node_that_does_not_start() -> None:
    cluster = Broken(begins_anew=False)
    cluster.deaths.excused.clear()
    with pytest.raises(ClusterError, match=r"^node n1: etcd ended$"):
        trio.run(cluster.start, ("n1",))
    assert cluster.unexpected_deaths() == ["node n1: etcd ended"]
    assert cluster.notes() == []


def test_damaged_node_may_begin_anew() -> None:
    cluster = Broken(begins_anew=True)
    assert trio.run(cluster.start, ("n1",)).detail.endswith("n1 started with no data")
    assert cluster.notes() == []
