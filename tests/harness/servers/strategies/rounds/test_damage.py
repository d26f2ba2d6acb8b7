"""How a search damages each kind of file, and what a run with damage then demands."""

from typing import ClassVar

import pytest

from stormcellar.checkers.convergence import CopiesAgree
from stormcellar.checkers.history import Op
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.model.coverage import Coverage
from stormcellar.harness.servers.strategies.fault_conflicts import FaultConflicts
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from stormcellar.systems.etcd import Etcd, EtcdClient


class Unchecked(Etcd):
    survives: ClassVar = {}
    checked_files: ClassVar = {}


class Checked(Etcd):
    survives: ClassVar = {"files:flip": True}
    checked_files: ClassVar = {"*.wal": "", "*.snap": "restart:graceful", "db": "defragment"}


class Periodic(Checked):
    checked_files: ClassVar = {"*.snap": 50}


class Misspelled(Checked):
    checked_files: ClassVar = {"db": "defrag"}


class OwnCopies(Etcd):
    def __init__(self):
        self.client = type("Reader", (EtcdClient,), {"copies": lambda self, key: {}})


def given(system, **options):
    return {"system": f"{__name__}:{system}", "cluster": "netns", "seed": 1, **options}


def checkers_of(system, **options):
    return catalog.workload_of(complete(given(system, workload="set", **options), ())).checkers()


def test_each_kind_gets_a_situation():
    planner = RoundPlanner(space_of(given("Checked")), Coverage())
    assert list(map(text_of, planner.singles["files:flip"])) == [
        "files:flip=*.wal@replica",
        "files:flip=*.snap@same after restart:graceful@replica",
        "files:flip=db@same after defragment:replica",
    ]


@pytest.mark.parametrize(
    ("situations", "is_allowed"),
    [(("kill", "files:flip"), True), (("files:flip", "kill"), False), (("wipe", "files:flip"), False)],
)
def test_damage_meets_intact_replicas(situations, is_allowed):
    assert (
        FaultConflicts(complete(given("Checked"), ())).allows(list(map(parse_program, situations)))
        == is_allowed
    )


def test_damage_waits_for_periodic_file():
    planner = RoundPlanner(space_of(given("Periodic", faults=("files:flip",))), Coverage())
    (plan,) = planner.plan(1).plans
    assert (plan.situation, plan.time_limit_s, plan.rate) == ("files:flip=*.snap@replica", 50, 20)
    assert len(plan.nodes) >= 3


def test_unknown_writer_is_refused():
    with pytest.raises(PlanError, match="'defrag' for db"):
        RoundPlanner(space_of(given("Misspelled")), Coverage())


@pytest.mark.parametrize(
    ("system", "fault", "is_violation"),
    [
        ("Checked", "files:flip=*.wal@replica", True),
        ("Checked", "files:flip@all", False),
        ("Checked", "files:truncate", False),
        ("Unchecked", "files:flip", False),
    ],
)
def test_promised_damage_must_lose_nothing(system, fault, is_violation):
    add, read = Op(process=0, f="add", key="s", value=1), Op(process=0, f="read", key="s")
    history = [add, Op(process=0, type="ok", f="add", key="s", value=1)]
    history += [read, Op(process=0, type="ok", f="read", key="s", value=[])]
    (checker,) = [each for each in checkers_of(system, faults=(fault,)) if isinstance(each, SetAtEnd)]
    assert (checker.check(history).status is Status.INVALID) == is_violation


def test_own_copies_are_compared():
    assert any(isinstance(checker, CopiesAgree) for checker in checkers_of("OwnCopies"))
