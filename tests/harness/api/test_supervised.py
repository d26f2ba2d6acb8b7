"""Nodes that are restarted whenever their program exits."""

import os
import sys

import pytest

from stormcellar import Scenario, Service, eventually, operation, run

EXITING = [sys.executable, "-c", "import os; open(os.environ['STARTS'], 'a').write('x')"]


class Starts(Scenario):
    @operation
    def wait(self): ...

    @eventually(within="30s")
    def has_started_twice(self):
        assert os.path.getsize(os.environ["STARTS"]) >= 2


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("cluster", ["sim", pytest.param("local", marks=pytest.mark.slow)])
def test_supervised_node_is_restarted(tmp_path, cluster):
    (starts := tmp_path / "starts").touch()
    service = Service({"app": Starts, "worker": EXITING}, env={"STARTS": starts}, supervised=["worker"])
    result = run(service, cluster=cluster, seed=1, faults=[], time_limit=0.2, min_operations=2)
    assert result.valid, result.text


def test_unknown_node_is_refused():
    with pytest.raises(ValueError, match="supervised: there is no node 'db'"):
        Service({"worker": EXITING}, supervised=["db"])
