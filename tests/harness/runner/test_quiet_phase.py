"""The recovery of a database whose followers refuse."""

from __future__ import annotations

import json

import pytest

from stormcellar import run
from tests.support.programs.raft import OneNodeRaft, Raft

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


class PromisesMore(OneNodeRaft):
    every_node_serves = True


@pytest.fixture
def brief(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return {"cluster": "sim", "seed": 1, "time_limit": 4, "rate": 20, "recovery_limit": 3}


@pytest.mark.parametrize(("system", "status"), [(OneNodeRaft, "valid"), (PromisesMore, "invalid")])
def test_followers_may_refuse(system, status, brief):
    assert run(system, faults="kill:primary", **brief | {"fault_interval": 2}).status == status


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
