"""Which incidents a drill plays, and with which settings."""

import re

import pytest

from docs.includes import ROOT
from stormcellar import fault
from stormcellar.harness.commands.drills import planning
from stormcellar.harness.commands.drills.incidents import INCIDENTS, NAMES, parse_incidents
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.core.plan.plan import PlanError
from tests.support.replicated.playing import Bare, Described


class Managed(Described):
    search_managers = ("manager",)
    coordinator_ports = (2379, 2380)
    switchover_fault = "hand-over"
    vendor_timeouts = {"election_ms": 10_000, "op-timeout": 12}  # noqa: RUF012
    run = {**Described.run, "rate": 500}  # noqa: RUF012

    def __init__(self, election_ms: int = 100, password: str = ""): ...

    def commands(self, node, nodes):
        return {"manager": "false"}

    @fault(only_if_asked=True)
    def hand_over(self, node): ...


class WithoutSwitchover(Managed):
    hand_over = None


class Fragile(Described):
    survives = {"pause": False}  # noqa: RUF012


class WithOwnKill(Described):
    @fault
    def kill(self, node): ...


class WrongSwitchover(Described):
    switchover_fault = "hand-over"


class WrongPorts(Described):
    coordinator_ports = "2379"


@pytest.fixture(autouse=True)
def _start_nothing(monkeypatch):
    monkeypatch.setattr(planning, "why_no_namespaces", lambda: "")
    monkeypatch.setattr(planning, "survey", lambda *arguments: {})


OF_PODS = ("eviction", "forced-deletion", "rollout")


def planned(description, incidents="", **given):
    given = {"system": f"{description.__module__}:{description.__name__}", **given}
    return planning.plan_drill(given, parse_incidents(incidents) if incidents else (), ("harness", "drill"))


def situations(drill):
    return {incident.name: incident.situation for incident in drill.incidents}


def reasons(drill):
    return {incident.name: incident.reason for incident in drill.left_out}


def test_hosts_play_every_incident():
    plan, drill = planned(Managed, cluster="netns")
    assert list(situations(drill)) == [name for name in NAMES if name not in OF_PODS]
    assert drill.left_out == ()
    assert plan.program.parts == [parse_program(text) for text in situations(drill).values()]
    assert situations(drill)["hung-server"] == "program:pause-children=manager@primary"
    assert situations(drill)["lost-coordinator"] == "partition:ports=2379+2380@primary"
    assert situations(drill)["switchover"] == "hand-over:primary"


def test_without_root_names_the_remedy(monkeypatch):
    monkeypatch.setattr(planning, "why_no_namespaces", lambda: "it needs root")
    left_out = reasons(planned(Managed).drill)
    assert left_out.keys() == {"lost-coordinator", "slow-disk", "wrong-clock", "full-disk"}
    assert all("netns" in reason and "it needs root" in reason for reason in left_out.values())


def test_survey_leaves_out_incidents(monkeypatch):
    monkeypatch.setattr(planning, "survey", lambda *arguments: {"disk:full@primary": "no loop device"})
    plan, drill = planned(Managed, cluster="netns")
    assert reasons(drill) == {"full-disk": "no loop device"}
    assert "disk:full@primary" not in plan.faults


def test_running_project_keeps_disks_and_clocks(tmp_path):
    (file := tmp_path / "compose.yaml").touch()
    given = {"system": "redis", "compose": str(file), "nodes": ("db",), "project": "running"}
    drill = planning.plan_drill(given, (), (), may_survey=False).drill
    assert reasons(drill).keys() >= {"slow-disk", "wrong-clock", "full-disk"}
    assert "crash" in situations(drill)


def test_drill_has_vendors_timeouts():
    plan = planned(Managed, "crash").plan
    assert (plan.set, plan.op_timeout_s, plan.rate) == (("election_ms=10000",), 12, planning.RATE_MAX)


def test_users_settings_win():
    given = {"set": ("election_ms=5",), "op_timeout_s": 2.0, "rate": 300.0, "workload": "register"}
    plan = planned(Managed, "crash", **given).plan
    assert {name: getattr(plan, name) for name in given} == given


def test_command_has_no_secret():
    given = {"system": f"{__name__}:Managed", "set": ("password=hunter2",)}
    argv = ("harness", "drill", "--set", "password=hunter2")
    plan, drill = planning.plan_drill(given, parse_incidents("crash"), argv)
    assert "hunter2" not in drill.command
    assert drill.command.endswith(f"--cluster local --seed {plan.seed}")


def test_unknown_leader_gives_random_targets():
    drill = planned(Bare).drill
    assert not drill.aims_at_leader
    assert "primaries" in reasons(drill)["second-failure"]


def test_single_node_has_no_partitions():
    drill = planned(Managed, nodes=("n1",)).drill
    assert tuple(situations(drill)) == ("crash", "planned-restart", "hung-server", "unreachable")


def test_unpromised_incident_needs_asking():
    assert "--incidents" in reasons(planned(Fragile).drill)["hung-server"]
    assert planned(Fragile, "hung-server").plan.unpromised == ("pause",)


def test_own_fault_never_stands_in():
    assert reasons(planned(WithOwnKill).drill).keys() >= {"crash", "second-failure"}


def test_subclass_removes_the_switchover():
    assert "switchover" in reasons(planned(WithoutSwitchover).drill)


def test_selection_keeps_its_order():
    drill = planned(Described, "one-link,crash").drill
    assert (tuple(situations(drill)), drill.left_out) == (("one-link", "crash"), ())


@pytest.mark.parametrize(
    ("description", "incidents", "named"),
    [
        (Described, "crash,full-disk", "full-disk"),
        (Described, "crash,crash", "twice"),
        (Described, "flood", "flood"),
        (WrongSwitchover, "", "switchover_fault"),
        (WrongPorts, "", "coordinator_ports"),
    ],
)
def test_wrong_request_is_refused(description, incidents, named):
    with pytest.raises(PlanError, match=named):
        planned(description, incidents)


def test_manual_lists_the_incidents():
    page = (ROOT / "docs/how-to/drill.md").read_text()
    listed = re.findall(r"^\| `([a-z-]+)` \| (.*) \|$", page, re.MULTILINE)
    assert listed == [(incident.name, incident.about) for incident in INCIDENTS]
