"""The order of the steps of a wipe, a replacement and an upgrade, on a cluster without processes."""

from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import ClassVar

import pytest

from stormcellar import Database, Node, Refused, fault
from stormcellar.checkers.faults import FaultTimeline
from stormcellar.harness.cluster.local.cluster import LocalCluster
from stormcellar.harness.cluster.node_changes import NodeChanges
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.cluster.real_nodes import RealNodes
from stormcellar.harness.core.interfaces.cluster import KEEP_DATA, ClusterError, Evidence, Unfinished
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.model.coverage import Coverage
from stormcellar.harness.servers.scheduling import capabilities
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from stormcellar.nemesis.base import nemesis_op
from tests.support.diary import DIARY
from tests.support.vault import VAULT, Vault

NODES = ("n1", "n2", "n3")


class Described(Database):
    releases = ("old", "new")

    def __init__(self):
        self.calls, self.failing, self.is_behind = [], set(), False

    def commands(self, node, nodes):
        return {"db": f"db-{node.release}"}

    def files(self, node, nodes):
        return {"same": "", "format": node.release}

    def _note(self, method, node, others):
        if method in self.failing:
            raise RuntimeError("no quorum")
        self.calls.append(f"{method} {node.name}.{node.generation}")

    def expel(self, node, others):
        self._note("expel", node, others)

    def admit(self, node, others):
        self._note("admit", node, others)

    def rejoin(self, node, others):
        self._note("rejoin", node, others)

    def has_caught_up(self, node):
        return not self.is_behind

    @fault
    def unplug(self, node, node_control):
        self.control = node_control
        node_control.wipe(node)

    @fault
    def half_hearted(self, node, node_control):
        node_control.kill(node)
        raise Refused("never mind")

    @fault
    def restore(self, node, node_control):
        node_control.run(node, ["db-restore", "--replace"])


class Running(RunningDatabase):
    async def serves(self, node, has_clients=True):
        return True


class Nodes(RealNodes):
    name, nodes, entries = "fake", NODES, 1

    def __init__(self):
        self.database, self._deaths, self.programs = Described(), Deaths(), {"db-old", "db-new"}
        self.running_database = Running(self.database, [Node(name, "", 0) for name in NODES])
        self.own_node, self.calls = self.running_database.node, self.database.calls
        self.state = dict.fromkeys(NODES, "up")
        self.changes = NodeChanges(self, self)

    def states(self):
        return self.state

    async def _set(self, action, state, nodes):
        for node in nodes:
            if self.state[node] != state and not (state == "up" and node in self.held):
                self.state[node] = state
                self.calls.append(f"{action} {node}")
        return Evidence(True, "")

    async def kill(self, nodes):
        return await self._set("kill", "down", nodes)

    async def stop(self, nodes):
        return await self._set("stop", "down", nodes)

    async def start(self, nodes):
        return await self._set("start", "up", nodes)

    async def empty_data(self, node):
        assert self.state[node] == "down"
        return self.entries

    async def prepare_again(self, node):
        self.calls.append(f"prepare {node}")

    async def write_files(self, node, files):
        self.calls.append(f"write {node} {' '.join(files)}")

    async def run_beside(self, node, words):
        raise ClusterError(f"{words[0]} ended with exit status 1")

    async def has_program(self, node, program):
        return program in self.programs

    def releases(self):
        return list(self.running_database.running_releases().values())

    async def own(self, control, name, nodes):
        (own,) = [each for each in declared_faults(Described) if each.name == name]
        call = partial(self.running_database.own_fault, own, nodes, None, None)
        return await control.around(own, nodes is None, call)


@pytest.fixture
def nodes(monkeypatch):
    monkeypatch.setattr("stormcellar.harness.cluster.node_changes.STEP_S", 0)
    monkeypatch.setattr("stormcellar.harness.cluster.node_changes.LAST_STEP_S", 0)
    monkeypatch.setattr("stormcellar.harness.cluster.node_changes.REQUEST_S", 0)
    return Nodes()


async def test_steps_of_a_replacement(nodes):
    injected = await nodes.changes.begin("replace", "", ["n2"])
    await nodes.start(NODES)  # the healing of another fault
    assert nodes.calls == ["expel n2.0", "stop n2"]
    healed = await nodes.changes.finish("replace", None)
    assert nodes.calls[2:] == ["prepare n2", "admit n2.1", "start n2", "rejoin n2.1"]
    assert (injected.took_effect, injected.stopped, healed.started) == (True, {"n2": "wiped"}, ["n2"])


@pytest.mark.parametrize("name", ["wipe", "replace"])
async def test_several_nodes_are_not_wiped(nodes, name):
    """A situation can ask for that with a target such as `others`."""
    injected = await nodes.changes.begin(name, "", ["n2", "n3"])
    assert (injected.begun, injected.took_effect, nodes.calls) == (False, False, [])
    assert "`other`" in injected.remedy


async def test_data_stay_until_expelled(nodes):
    nodes.database.failing = {"expel"}
    assert not (await nodes.changes.begin("replace", "", ["n2"])).took_effect
    assert nodes.calls == []
    nodes.database.failing = set()
    assert (await nodes.changes.finish("replace", None)).took_effect


@pytest.mark.parametrize("second", ["wipe", "replace", "upgrade"])
async def test_nothing_strikes_before_catching_up(nodes, second):
    nodes.database.is_behind = True
    await nodes.changes.begin("wipe", "", ["n1"])
    with pytest.raises(Unfinished, match="n1 has not caught up"):
        await nodes.changes.finish("wipe", 1e-9)
    assert not (await nodes.changes.begin(second, "forward", ["n2"])).begun
    assert not [call for call in nodes.calls if "n2" in call]


async def test_never_catching_up_is_a_finding(nodes):
    nodes.database.is_behind = True
    await nodes.changes.begin("wipe", "", ["n1"])
    with pytest.raises(Unfinished):
        await nodes.changes.finish("wipe", None)
    assert (list(nodes.stayed_down()), nodes.unexpected_deaths()) == (["n1"], [])


async def test_failing_method_is_no_finding(nodes):
    nodes.database.failing = {"admit"}
    await nodes.changes.begin("wipe", "", ["n1"])
    with pytest.raises(Unfinished):
        await nodes.changes.finish("wipe", None)
    assert not nodes.stayed_down()
    assert "no quorum" in nodes.unexpected_deaths()[0]


async def test_wipe_without_data(nodes):
    nodes.entries = 0
    evidence = await nodes.changes.begin("wipe", "", ["n1"])
    assert (evidence.took_effect, evidence.remedy) == (False, KEEP_DATA)


@pytest.mark.parametrize(
    ("kinds", "mixed", "last"),
    [
        (["forward"], ["old", "new", "old"], "new"),
        (["back"], ["old", "new", "old"], "old"),
        (["forward", "back"], ["new", "old", "new"], "old"),
        (["forward", "forward"], ["new", "new", "new"], "new"),
    ],
)
async def test_healing_makes_releases_uniform(nodes, kinds, mixed, last):
    for kind in kinds:
        await nodes.changes.begin("upgrade", kind, ["n2"])
        before = nodes.releases()
        await nodes.changes.finish("upgrade", None)
    assert (before, nodes.releases()) == (mixed, [last] * 3)
    assert nodes.calls[:3] == ["stop n2", "write n2 format", "start n2"]


@pytest.mark.parametrize("moment", ["before", "mixed", "new node down", "after"])
async def test_upgrade_needs_a_request(nodes, moment):
    def succeed(now):
        if now == moment:
            nodes.changes.note_success()

    succeed("before")
    assert not (await nodes.changes.begin("upgrade", "forward", ["n2"])).took_effect
    succeed("mixed")
    await nodes.kill(["n2"])
    succeed("new node down")
    await nodes.start(["n2"])
    healed = await nodes.changes.finish("upgrade", None)
    succeed("after")
    assert (healed.took_effect, bool(healed.remedy)) == (moment == "mixed", moment != "mixed")


async def test_single_node_is_never_mixed(nodes):
    nodes.nodes = ("n1",)
    assert (await nodes.changes.begin("upgrade", "forward", ["n1"])).took_effect


async def test_upgrade_waits_for_killed_node(nodes):
    await nodes.kill(["n1"])
    await nodes.changes.begin("upgrade", "forward", ["n1"])
    assert nodes.calls == ["kill n1"]


async def test_missing_program_stops_nothing(nodes):
    nodes.programs.remove("db-new")
    with pytest.raises(ClusterError, match="no program db-new"):
        await nodes.changes.begin("upgrade", "forward", ["n1"])
    assert nodes.calls == []


async def test_own_fault_is_healed(nodes):
    control = OwnControl(nodes, nodes)
    assert (await nodes.own(control, "unplug", ["n3"])).stopped == {"n3": "wiped"}
    assert not (await nodes.changes.begin("wipe", "", ["n1"])).begun
    await nodes.own(control, "unplug", None)
    assert nodes.calls == ["kill n3", "prepare n3", "admit n3.1", "start n3", "rejoin n3.1"]
    assert (await nodes.changes.begin("wipe", "", ["n1"])).begun


async def test_refusal_after_a_kill(nodes):
    evidence = await nodes.own(OwnControl(nodes, nodes), "half-hearted", ["n3"])
    assert (evidence.took_effect, evidence.begun) == (False, True)


async def test_failed_program_has_begun(nodes):
    """It may have done a part of its work, so the fault must appear in the explanation of a violation."""
    evidence = await nodes.own(OwnControl(nodes, nodes), "restore", ["n3"])
    assert (evidence.took_effect, evidence.begun) == (False, True)


async def test_volumes_are_never_wiped(nodes):
    evidence = await nodes.own(OwnControl(nodes), "unplug", ["n3"])
    assert (evidence.begun, nodes.calls) == (False, [])


@pytest.mark.parametrize("linked", ["data", "data/inner"])
async def test_wipe_follows_no_link(tmp_path, linked):
    mine, home = tmp_path / "mine", tmp_path / "n1"
    mine.mkdir()
    (mine / "precious").touch()
    (home / linked).parent.mkdir(parents=True)
    (home / linked).symlink_to(mine)
    cluster = LocalCluster(Described(), NODES)
    cluster.own_node = lambda name: Node(name, "", 0, str(home))
    if linked == "data":
        with pytest.raises(ClusterError, match="reached through a link"):
            await cluster.empty_data("n1")
    else:
        assert await cluster.empty_data("n1") == 1
    assert Path(mine / "precious").exists()  # noqa: ASYNC240


@pytest.mark.parametrize(("exit", "crashes"), [(ProcessExit(0, "", []), 0), (ProcessExit(2, "panic", []), 1)])
def test_expelled_node_may_exit(exit, crashes):
    deaths = Deaths()
    deaths.is_supervised, deaths.leaving = True, {"n1"}
    deaths.add("n1", "it exited", exit)
    assert len(deaths.unhandled) == len(deaths) == crashes


def test_wiped_node_stays_down():
    events = [
        *[("wipe-node", {"nodes": ["n1"]}), ("wipe-node", {"nodes": ["n1"], "stopped": {"n1": "wiped"}})],
        *[("start", {"nodes": list(NODES)})] * 2,
        *[("wipe-end", None), ("wipe-end", {"started": ["n1"]})],
    ]
    timeline = FaultTimeline([nemesis_op(*event) for event in events])
    assert (timeline.crashes(0, 9), timeline.crashes(4, 9)) == ("n1 was wiped", "")
    assert [period.until.position for period in timeline._periods] == [4]


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"faults": ("wipe",), "cluster": "sim"}, "use the cluster local"),
        ({"faults": ("new-disk",), "cluster": "sim"}, "node_control needs real nodes"),
        ({"faults": ("wipe:majority",)}, "one node at a time"),
        ({"faults": ("wipe",), "nodes": ("n1",)}, "a single node"),
        ({"faults": ("wipe", "kill"), "repair": "majority"}, "leave out the fault wipe"),
        ({"faults": ("replace",), "system": DIARY, "nodes": NODES}, "no method expel"),
        ({"faults": ("upgrade",), "system": DIARY}, "fewer than two releases"),
        ({"faults": ("wipe",), "system": "store"}, "membership:wipe"),
    ],
)
def test_refusal_has_its_reason(given, reason):
    with pytest.raises(PlanError, match=reason):
        catalog.assemble(complete({"system": VAULT, "cluster": "local", **given}, ()))


def test_scheduled_healing_is_an_attempt(tmp_path):
    """As the last chance, it would blame a node that a partition still keeps from catching up."""
    (tmp_path / "faults.jsonl").write_text('{"time": 1, "process": "nemesis", "f": "wipe-end"}\n')
    given = {"system": VAULT, "cluster": "local", "faults": ("wipe",)}
    pieces = catalog.assemble(complete({**given, "schedule": str(tmp_path / "faults.jsonl")}, ()))
    assert pieces.fault_schedule[0].value["limit_s"] > 0


class Founded(Vault):
    def why_no_rejoin(self, node, nodes):
        return "it would found a new cluster" if node == nodes[0] else ""


class Tuned(Founded):
    search_nodes = (3,)


class Taught(Founded):
    def rejoin(self, node, others):
        pass


@pytest.mark.parametrize(
    ("system", "fault", "is_refused"),
    [
        *[("Founded", fault, True) for fault in ("wipe", "wipe:n1", "replace")],
        *[("Founded", fault, False) for fault in ("wipe:n2", "upgrade")],
        ("Tuned", "wipe", True),
        ("Taught", "wipe", False),
    ],
)
def test_node_that_cannot_rejoin(system, fault, is_refused):
    plan = complete({"system": f"{__name__}:{system}", "cluster": "local", "faults": (fault,)}, ())
    with pytest.raises(PlanError, match="found a new cluster") if is_refused else nullcontext():
        catalog.assemble(plan)


async def test_role_that_cannot_rejoin(nodes, monkeypatch):
    monkeypatch.setattr(Described, "why_no_rejoin", Founded.why_no_rejoin, raising=False)
    assert not (await nodes.changes.begin("wipe", "", ["n1"])).begun
    assert nodes.calls == []


class Older(Vault):
    survives: ClassVar = {"upgrade": True}

    @fault
    def wipe(self, node):
        pass


class Brave(Vault):
    survives: ClassVar = {"wipe": True, "files:flip": True}


def test_own_fault_keeps_its_name():
    given = {"system": f"{__name__}:Older", "cluster": "local"}
    (own,) = catalog.assemble(complete({**given, "faults": ("wipe:all",)}, ())).requested
    assert own.begins == {"wipe"}
    assert space_of(given).promised_changes == ["upgrade:forward"]
    assert "wipe" in space_of(given).menu


def test_search_needs_a_promise(monkeypatch):
    monkeypatch.setattr(capabilities, "why_no_namespaces", lambda: "")
    changes = {"wipe", "replace", "upgrade:forward", "upgrade:back"}
    assert changes <= set(space_of({"system": VAULT, "cluster": "local"}).menu)
    assert changes.isdisjoint(space_of({"system": DIARY, "cluster": "local", "nodes": NODES}).menu)
    lacking = capabilities.left_out(space_of({"system": "etcd", "cluster": "local", "nodes": ("n1", "n2")}))
    assert changes & lacking.keys() == changes - {"upgrade:back"}


@pytest.mark.slow
def test_search_spares_the_last_replica():
    planner = RoundPlanner(
        space_of({"system": f"{__name__}:Brave", "cluster": "netns", "seed": 1}), Coverage()
    )
    starts = [planner.plan(seed).plans for seed in range(30)]
    faults = [{spec.name for plan in plans for spec in plan.fault_specs} for plans in starts]
    assert {"wipe", "files"} <= set().union(*faults)
    assert not [names for names in faults if {"wipe", "files"} <= names]


def test_search_leaves_the_simulator(monkeypatch):
    monkeypatch.setattr(capabilities, "why_no_namespaces", lambda: "")
    assert capabilities.choose_cluster({"system": VAULT, "faults": ("wipe",)}) == "netns"
    assert capabilities.choose_cluster({"system": VAULT}) == "sim"
    assert list(capabilities.only_on_real_nodes(space_of({"system": VAULT}))) == [
        *("replace", "upgrade:forward", "wipe", "upgrade:back")
    ]
