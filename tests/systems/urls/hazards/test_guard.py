"""Which faults set off which hazards, on servers that are plain objects."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest

from stormcellar.harness.commands.drills import planning
from stormcellar.harness.commands.drills.incidents import parse_incidents
from stormcellar.harness.core.plan.plan import Plan, PlanError, program_of
from stormcellar.systems import Node, WrongSetting
from stormcellar.systems.urls.connection import Role, Status
from stormcellar.systems.urls.hazards.disruptions import Management, disruptions_of_situation
from stormcellar.systems.urls.hazards.guard import Guard
from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by
from tests.support.replicated.playing import Described

WRITE, FAILOVER, RESTART, CRASH, LOST_MAJORITY = Disruption
NODES = [Node(name, f"{name}.invalid", 1) for name in ("db1", "db2")]
UNWATCHED, WATCHED, MANAGED = Management(False, False), Management(False, True), Management(True, True)


@dataclass
class Server:
    role: Role
    found: list[Hazard] = field(default_factory=list)
    own_slots: set[str] = field(default_factory=set)

    def status(self):
        return Status("", self.role, "")

    def hazards(self, writes):
        return self.found

    def slots(self):
        return self.own_slots

    def close(self):
        pass


@pytest.fixture
def servers():
    return {"db1": Server(Role.LEADER), "db2": Server(Role.FOLLOWER)}


def guard_of(servers, *faults, **settings):
    return Guard(Plan(faults=faults, **settings), lambda node, _: servers[node.name])


def hazard(*causes):
    return Hazard(caused_by(*causes), "it would be lost", "keep it")


@pytest.mark.parametrize(
    ("situation", "management", "expected"),
    [
        ("restart:graceful@primary briefly", UNWATCHED, {RESTART}),
        ("restart:graceful@primary briefly", WATCHED, {RESTART, FAILOVER}),
        ("restart:graceful@primary", UNWATCHED, {RESTART, FAILOVER}),
        ("kill:primary briefly", UNWATCHED, {RESTART, CRASH}),
        ("partition:isolate@primary", WATCHED, {FAILOVER}),
        ("partition:isolate@primary", MANAGED, {FAILOVER, RESTART, CRASH}),
        ("program:pause=server@primary", WATCHED, {FAILOVER}),
        ("program:kill=server@primary", WATCHED, {FAILOVER, RESTART, CRASH}),
        ("pod:evict@primary briefly", MANAGED, {FAILOVER, RESTART, CRASH}),
        ("pod:delete@primary briefly", MANAGED, {FAILOVER, RESTART, CRASH}),
        ("pod:rollout", MANAGED, {FAILOVER, RESTART, CRASH}),
        ("pod:force@primary briefly", MANAGED, {FAILOVER, RESTART, CRASH}),
        ("own-fault:one", WATCHED, {FAILOVER, RESTART, CRASH}),
    ],
)
def test_disruptions_of_situations(situation, management, expected):
    assert disruptions_of_situation(program_of(situation), management, 3) == expected


@pytest.mark.parametrize(
    ("situation", "servers", "is_lost"),
    [
        ("pause:primary; kill:primary", 3, True),
        ("pause:primary; kill:primary", 5, False),
        ("kill:primary briefly", 2, True),
        ("kill:all", 5, True),
        ("restart:graceful@primary briefly", 2, False),
        ("restart:graceful@primary briefly", 1, True),
        ("clients:primary; partition:isolate@same", 3, False),
    ],
)
def test_loss_of_the_majority(situation, servers, is_lost):
    assert (LOST_MAJORITY in disruptions_of_situation(program_of(situation), MANAGED, servers)) == is_lost


def test_only_harmful_run_is_refused(servers):
    servers["db2"].found = [hazard(RESTART)]
    guard_of(servers, "partition").protect(NODES)
    with pytest.raises(WrongSetting, match="on db2, it would be lost; keep it"):
        guard_of(servers, "partition", "kill").protect(NODES)
    with pytest.raises(WrongSetting):
        guard_of(servers, "pause", cluster="kubernetes").protect(NODES)


def test_write_alone_is_refused(servers):
    servers["db1"].found = [hazard(WRITE)]
    with pytest.raises(WrongSetting):
        guard_of(servers).protect(NODES)


def test_silence_is_not_safe(servers):
    del servers["db2"]
    with pytest.raises(WrongSetting, match="db2 could not be asked"):
        guard_of(servers).protect(NODES)


def test_slot_needs_a_copy(servers):
    servers["db1"].own_slots = {"reports"}
    assert [each.causes for each in guard_of(servers).find_hazards(NODES)] == [{FAILOVER}]
    servers["db2"].own_slots = {"reports", "own"}
    assert guard_of(servers).find_hazards(NODES) == []


def test_single_server_has_no_failover(servers):
    servers["db1"].found = [hazard(FAILOVER), hazard(FAILOVER, CRASH)]
    assert [each.causes for each in guard_of(servers).find_hazards(NODES[:1])] == [{CRASH}]


def test_drill_leaves_out_harmful_incidents(monkeypatch):
    monkeypatch.setattr(planning, "why_no_namespaces", lambda: "")
    given = {"system": f"{Described.__module__}:Described", "cluster": "local"}
    options = {"circumstances": planning.Circumstances((), WATCHED, [hazard(CRASH)]), "may_survey": False}
    drill = planning.plan_drill(given, (), (), **options).drill
    assert [each.name for each in drill.left_out if "keep it" in each.reason] == ["crash", "second-failure"]
    assert "planned-restart" in [each.name for each in drill.incidents]
    with pytest.raises(PlanError, match="keep it"):
        planning.plan_drill(given, parse_incidents("crash"), (), **options)
