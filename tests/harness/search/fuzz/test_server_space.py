"""The plans of a search of real servers."""

from typing import ClassVar

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.servers.scheduling import capabilities
from stormcellar.systems.etcd import Etcd
from tests.support.diary import DIARY, Diary

ETCD = {"system": "etcd", "cluster": "netns", "seed": 1}


def plans(given, count=30):
    return [drawn(given, seed)[0] for seed in range(1, count + 1)]


def names(plans):
    return {spec.name for plan in plans for spec in plan.fault_specs}


class Forgetful(Etcd):
    survives: ClassVar = {"power": False, "partition": False, "files:flip": True}


class Misspelt(Etcd):
    survives: ClassVar = {"powers": False}


class Volatile(Diary):
    survives: ClassVar = {"kill": False}


@pytest.mark.slow
def test_runs_vary():
    drawn_plans = plans({**ETCD, "situation": "kill"})
    for name in ("workload", "level", "nodes", "rate", "concurrency"):
        assert len({getattr(plan, name) for plan in drawn_plans}) > 1, name
    assert "lock" not in {plan.workload for plan in drawn_plans}


def test_given_options_stay():
    fixed = {
        "nodes": ("a", "b"),
        "faults": ("kill",),
        "rate": 7.0,
        "time_limit_s": 2.0,
        "fault_interval_s": 9.0,
    }
    for plan in plans({**ETCD, **fixed}, 4):
        assert {name: getattr(plan, name) for name in fixed} == fixed


def test_only_promised_faults():
    menu = space_of({**ETCD, "system": f"{__name__}:Forgetful"}).menu
    assert "files:flip" in menu
    assert "kill" in menu
    assert not [form for form in menu if form.startswith(("power", "partition"))]


@pytest.mark.slow
def test_simulator_keeps_promises_too():
    given = {"system": f"{__name__}:Volatile", "nodes": ("n1", "n2", "n3"), "seed": 1}
    assert names(plans(given)).isdisjoint({"kill", "power", "power-stall", "restart", "step"})


@pytest.mark.needs("pip install psycopg")
@pytest.mark.parametrize(("isolation", "is_drawn"), [("read committed", False), ("repeatable read", True)])
def test_sets_need_isolation(isolation, is_drawn):
    """This client adds an element by reading the set and writing it."""
    given = {"system": "postgresql", "cluster": "netns", "seed": 1, "set": (f"isolation={isolation}",)}
    assert any(plan.workload.startswith("set") for plan in plans(given, 12)) == is_drawn


@pytest.mark.slow
@pytest.mark.needs("pip install psycopg")
def test_each_isolation_is_searched():
    drawn_plans = plans({"system": "postgresql", "cluster": "netns", "workload": "list-append"}, 24)
    isolations = [tuple(each for each in plan.set if each.startswith("isolation=")) for plan in drawn_plans]
    assert {
        (isolation, plan.transactions) for isolation, plan in zip(isolations, drawn_plans, strict=True)
    } == {
        ((), "read-committed"),
        (("isolation=repeatable read",), "snapshot-isolation"),
        (("isolation=serializable",), "serializable"),
    }


@pytest.mark.needs("pip install redis")
def test_redis_waits_for_replicas():
    (plan,) = plans({"system": "redis", "cluster": "netns", "seed": 1}, 1)
    assert {"wait=-1", "appendfsync=always"} <= set(plan.set)


@pytest.mark.needs("pip install redis")
@pytest.mark.parametrize("settings", [(), ("appendfsync=everysec",)])
def test_redis_needs_to_sync_always(settings):
    menu = space_of({"system": "redis", "cluster": "netns", "set": settings}).menu
    assert [fault in menu for fault in ("power", "disk:full", "disk:slow")] == [not settings] * 3


class Tunable(Diary):
    search_settings: ClassVar = {"syncs": (False, True)}

    def __init__(self, syncs: bool = False):
        super().__init__()
        self.survives = {"power": syncs}


class LazySets(Diary):
    survives: ClassVar = {"power": {"set": False}}


def test_setting_fits_the_faults():
    given = {"system": f"{__name__}:Tunable", "cluster": "netns", "seed": 1}
    assert "power" in space_of(given).menu
    assert {plan.set for plan in plans({**given, "faults": ("power",)}, 8)} == {("syncs=true",)}
    assert {plan.set for plan in plans({**given, "faults": ("kill",)}, 8)} == {(), ("syncs=true",)}


def test_containers_keep_their_configuration():
    space = space_of({"system": f"{__name__}:Tunable", "cluster": "netns"})
    contained = type(space)(replace(space.usual, cluster="containers"), {}, (), space.definition)
    assert not contained.survives("power")
    assert {contained.varied_settings(contained.usual, seed) for seed in range(8)} == {()}


def test_containers_refuse_server_settings():
    space = space_of(ETCD)
    contained = type(space)(replace(space.usual, cluster="containers"), {}, (), space.definition)
    settings = {setting for seed in range(20) for setting in contained.varied_settings(contained.usual, seed)}
    assert not [setting for setting in settings if setting.startswith(Etcd.server_settings)]
    with pytest.raises(PlanError, match="commit_batch cannot change"):
        catalog.cluster_for(replace(contained.usual, set=("commit_batch=1",)), space.definition)


def test_promise_for_some_workloads():
    given = {"system": f"{__name__}:LazySets", "cluster": "netns", "seed": 1}
    assert "power" in space_of(given).menu
    assert "power" not in space_of({**given, "workload": "set"}).menu
    assert "set" not in {plan.workload for plan in plans({**given, "faults": ("power-stall",)}, 12)}
    assert "set" in {plan.workload for plan in plans({**given, "faults": ("kill",)}, 12)}


def test_misspelt_promise_is_refused():
    with pytest.raises(PlanError, match="survives has 'powers'"):
        space_of({**ETCD, "system": f"{__name__}:Misspelt"})


def test_lacking_faults_are_skipped():
    menu = space_of(ETCD, Definition(skip_faults=("packets:delay", "clock"))).menu
    assert {"packets:delay", "clock"}.isdisjoint(menu)
    assert "packets:loss" in menu


@pytest.mark.parametrize(
    ("given", "missing", "cluster"),
    [
        ({"system": DIARY}, "", "sim"),
        ({"system": "tests.support.diary:OnLocal"}, "", "local"),
        ({"system": "tests.support.diary:OnLocal", "cluster": "sim"}, "", "sim"),
        ({"system": "etcd"}, "", "netns"),
        ({"system": "etcd"}, "not root", "local"),
        ({"system": "etcd", "cluster": "local"}, "", "local"),
        ({"system": "etcd", "faults": ("slow",)}, "", "local"),
        ({"system": "etcd", "faults": ("power",)}, "not root", "netns"),
    ],
)
def test_choice_of_cluster(monkeypatch, given, missing, cluster):
    monkeypatch.setattr(capabilities, "why_no_namespaces", lambda: missing)
    assert capabilities.choose_cluster(given) == cluster


def test_local_says_what_it_lacks(monkeypatch):
    monkeypatch.setattr(capabilities, "why_no_namespaces", lambda: "not root")
    lacking = capabilities.left_out(space_of({**ETCD, "cluster": "local"}))
    assert "not root" in lacking["power"]
    assert "kill" not in lacking


@pytest.mark.needs("pip install nats-py")
def test_full_nats_needs_its_restart():
    space = space_of({"system": "nats", "cluster": "netns", "seed": 1})
    assert "disk:full" not in space.menu
    assert space.survives("step:no-space")


def test_notes_cover_the_short_timeouts():
    given = {"system": "patroni", "cluster": "netns", "seed": 1, "set": ("config={callbacks: {}}",)}
    notes = " ".join(space_of(given).notes_on_settings)
    assert "callbacks" in notes
    assert "ttl from 6 to 20" in notes


def test_vendor_timeouts_are_sentinels_own():
    space = space_of({"system": "redis", "cluster": "netns", "seed": 1})
    assert space.vendor_timeouts == {"down_after_ms": 30_000, "failover_timeout_ms": 180_000}
