"""The recovery of a database whose followers refuse."""

from __future__ import annotations

import json
import os

import pytest

from stormcellar import Refused, Service, run
from tests.support.programs.raft import OneNodeRaft, Raft

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


class PromisesMore(OneNodeRaft):
    every_node_serves = True


class Handover:
    """Only n1 serves at first, and only n2 after a restart."""

    def __init__(self, name, data):
        self.leads = name == ("n2" if os.path.exists(f"{data}/started") else "n1")
        os.makedirs(f"{data}/started", exist_ok=True)

    def read(self, key):
        if not self.leads:
            raise Refused("not the leader")

    def write(self, key, value):
        raise Refused("read only")


@pytest.fixture
def brief(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return {"cluster": "sim", "seed": 1, "time_limit": 4, "rate": 20, "recovery_limit": 3}


@pytest.mark.parametrize(("system", "status"), [(OneNodeRaft, "valid"), (PromisesMore, "invalid")])
def test_followers_may_refuse(system, status, brief):
    assert run(system, faults="kill:primary", **brief | {"fault_interval": 2}).status == status


@pytest.mark.parametrize(("every_node_serves", "status"), [(False, "valid"), (True, "invalid")])
def test_followers_of_service_may_refuse(every_node_serves, status, brief):
    service = Service(Handover, nodes=2, every_node_serves=every_node_serves)
    result = run(service, model="register", faults="kill:all", **brief)
    [recovery] = [part for part in result.verdict.parts if part.checker == "recovery"]
    assert recovery.status.value == status
    assert ("every_node_serves=False" in recovery.summary) == every_node_serves


@pytest.mark.parametrize(("concurrency", "status"), [(3, "invalid"), (2, "unknown")])
def test_cluster_without_leader_is_stuck(concurrency, status, brief, tmp_path):
    """Its schedule has only faults."""
    value = {"target": "all", "nodes": ["n1", "n2", "n3"]}
    faults = [{"time": 2 * 10**9, "process": "nemesis", "f": f, "value": value} for f in ("kill", "start")]
    (tmp_path / "faults.jsonl").write_text("".join(json.dumps(fault) + "\n" for fault in faults))
    system = Raft("no_elections")
    result = run(system, faults="kill", schedule="faults.jsonl", concurrency=concurrency, **brief)
    [recovery] = [part for part in result.verdict.parts if part.checker == "recovery"]
    assert recovery.status.value == status
    assert {stuck["f"] for stuck in recovery.details["stuck"]} >= {"read", "write"}
    assert next(op.time for op in result.history if op.f == "kill") == 2 * 10**9
