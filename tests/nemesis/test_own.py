"""Faults that a database or a scenario declares."""

from __future__ import annotations

import pytest

from stormcellar import Client, Database, Node, Refused, Scenario, fault, operation, run
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.database import own_faults
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.one_run.assembly import catalog
from tests.support.command import call_harness, part, result_of
from tests.support.programs.raft import Raft


class Drains(Database):
    def __init__(self):
        self.calls, self.errors = [], []

    @fault(undo="fill")
    def drain_node(self, node, nodes):
        self.note("drain", node)
        return f"{len(nodes) - 1} left"

    async def fill(self, node):
        self.note("fill", node)

    def note(self, what, node):
        self.calls.append(f"{what} {node.name}")
        if self.errors:
            raise self.errors.pop()


async def test_undo_follows_possible_effects(monkeypatch):
    monkeypatch.setattr(own_faults, "UNDO_PAUSE_S", 0)
    database = Drains()
    [own] = catalog.own_faults(database, None)
    running = RunningDatabase(database, [Node(name, "", 0) for name in "abc"])
    assert (await running.own_fault(own, ["a"], None)).detail == "a: 2 left"
    database.errors = [TimeoutError(), Refused("busy")]
    assert not (await running.own_fault(own, ["a", "b"], None)).took_effect
    with pytest.raises(ClusterError, match="drain_node"):
        await running.own_fault(own, ["c"], None)
    database.errors = [OSError()] * 6
    with pytest.raises(ClusterError, match="fill failed at a, c"):
        await running.own_fault(own, None, None)
    for _ in range(2):
        await running.own_fault(own, None, None)
    assert database.calls == ["drain a", "drain b", "drain c", *["fill a", "fill c"] * 4]


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ({"fill": None}, "has no method 'fill'"),
        ({"end_drain_node": fault(lambda self: None)}, "rename the method"),
        ({"drain_node": lambda self: (yield)}, "contains yield"),
        ({"client": type("Own", (Client,), {"drop": fault(lambda self: None)})}, "move it"),
    ],
)
def test_useless_marks_are_refused(members, reason):
    with pytest.raises(PlanError, match=reason):
        catalog.own_faults(type("Wrong", (Drains,), members)(), None)


class Rotates(Scenario):
    is_rotated = False

    @operation(reads=True)
    def log_in(self):
        assert not self.is_rotated

    @fault
    def rotate_keys(self):
        self.is_rotated = True


@pytest.mark.real
@pytest.mark.needs("linux")
def test_fault_is_replayed_and_shrunk(tmp_path):
    named = "--system", "tests.support.programs.raft:Raft", "--workload", f"{__name__}:Rotates"
    brief = "--cluster", "sim", "--nodes", "1", "--time-limit", "1", "--rate", "10", "--seed", "1", "--json"
    done = call_harness(tmp_path, "run", *named, *brief, "--faults", "rotate-keys,pause")
    assert (done.returncode, part(result_of(done), "faults")["status"]) == (1, "valid")
    assert "same history" in call_harness(tmp_path, "replay", "latest").stdout
    call_harness(tmp_path, "shrink", "latest", "--tries", "1")
    schedule = (tmp_path / "runs/latest/schedule.jsonl").read_text()
    assert ("rotate-keys" in schedule, '"f":"pause"' in schedule) == (True, False)


@pytest.mark.real
@pytest.mark.needs("linux")
def test_declared_fault_is_a_default(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    brief = {"cluster": "local", "time_limit": 1, "rate": 30, "seed": 1}
    result = run(Raft, Rotates, skip_faults=["kill", "pause"], **brief)
    assert (result.plan.faults, result.status) == (("rotate-keys",), "invalid")


@pytest.mark.real
@pytest.mark.needs("etcd")
def test_etcd_compacts_and_changes_members(tmp_path):
    brief = "--time-limit", "10", "--fault-interval", "2", "--rate", "20", "--concurrency", "3", "--json"
    result = result_of(
        call_harness(tmp_path, "run", "--system", "etcd", "--faults", "compact,add-member", *brief)
    )
    assert part(result, "faults")["status"] == part(result, "linearizable")["status"] == "valid"


@pytest.mark.real
@pytest.mark.needs("root", "sshd", "redis-server", "redis-sentinel")
def test_fault_strikes_on_hosts(tmp_path):
    place = "--system", "tests.support.marked_redis:Marked", "--cluster", "netns", "--nodes", "1"
    brief = "--time-limit", "2", "--rate", "20", "--seed", "1", "--json"
    first = result_of(call_harness(tmp_path, "run", *place, "--faults", "mark", *brief))["faults"][0]
    assert (first["fault"], first["observed"], first["healed_s"] is not None) == ("mark", True, True)


async def test_assertion_of_undo_is_not_retried():
    database = Drains()
    [own] = catalog.own_faults(database, None)
    running = RunningDatabase(database, [Node("a", "", 0)])
    assert not (await running.own_fault(own, ["a"], None)).failed_assertion
    database.errors = [AssertionError("half full")]
    assert "half full" in (await running.own_fault(own, None, None)).failed_assertion
    assert database.calls == ["drain a", "fill a"]


class Audits(Rotates):
    @fault
    def audit(self):
        assert self.is_rotated, "the keys are old"

    @fault
    def audit_offline(self, node, node_control):
        node_control.kill(node)
        self.audit()


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(("cluster", "name"), [("sim", "audit"), ("local", "audit-offline")])
def test_failed_assertion_is_a_violation(tmp_path, monkeypatch, cluster, name):
    monkeypatch.chdir(tmp_path)
    result = run(Raft, Audits, faults=[name], cluster=cluster, nodes=1, time_limit=1, rate=30, seed=1)
    assert (result.status, str(result.verdict.cause)) == ("invalid", f"fault-assertions: {name}")
    assert "the keys are old" in result.verdict.summary
