"""Drills on the model of a replicated system and on the simulated store, and their reports."""

import re
from math import inf
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace
from rich.console import Console

from stormcellar.checkers.notes import Aftermath, Departure
from stormcellar.harness.commands.drills.incidents import parse_incidents
from stormcellar.harness.commands.drills.planning import plan_drill
from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.core.records.drill import write_drill
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.deaths import Deaths
from stormcellar.harness.one_run.analysis.drill import Outcome
from stormcellar.harness.one_run.report import console
from stormcellar.harness.one_run.report.comparison.runs import compare
from stormcellar.harness.one_run.report.comparison.words import incident_rows
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.one_run.report.drill_table import UNTIL_HEALED, figures_of, legend
from stormcellar.harness.one_run.report.html import page
from stormcellar.harness.one_run.report.incident_table import ENDLESS
from stormcellar.harness.one_run.report.junit import junit
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.report.suites import suite_of_run
from tests.support.command import call_harness, result_of
from tests.support.replicated.cluster import ModelCluster
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import Described, play_plan

LOSSY = Design(restarts="as a follower")
SOUND = Design(waits_s=NEVER, restarts="as a follower")


class Stubborn(Described):
    switchover_fault = "compact"


def drilled(folder, design, incidents, interrupted_at_s=inf, about=None, **options):
    given = {"system": f"{Described.__module__}:Described", "nodes": design.node_names, "seed": 1, **options}
    plan, drill = plan_drill(given, parse_incidents(incidents), ("harness", "drill"))
    if about:
        drill = replace(drill, incidents=tuple(replace(each, about=about) for each in drill.incidents))
    folder.mkdir(exist_ok=True)
    write_drill(RunDir(folder), drill)
    return play_plan(design, folder, plan, interrupted_at_s).run


def outcomes(run):
    return [incident.outcome for incident in run.drill.incidents]


def statuses(run):
    cases = [case for case in suite_of_run(run).cases if case.name.startswith("incident: ")]
    return [case.status for case in cases]


@pytest.mark.slow
def test_each_incident_has_one_row(tmp_path):
    run = drilled(tmp_path, SOUND, "isolation,flapping,second-failure,crash")
    rows = [incident.row for incident in run.drill.incidents]
    assert (run.status, run.drill.stop, run.drill.other_rows) == ("valid", "", ())
    assert rows == list(run.incidents)
    assert [len(row.injections) for row in rows] == [1, 5, 2, 1]
    assert all(row.back_s is not None for row in rows)
    assert statuses(run) == ["valid"] * 4
    is_marked = [figures_of(row)["outage_s"].endswith(UNTIL_HEALED) for row in rows]
    assert (is_marked[0], is_marked[2]) == (False, True)


def test_loss_fails_only_its_incident(tmp_path):
    run = drilled(tmp_path, LOSSY, "one-link,isolation")
    assert run.status == "invalid"
    assert [bool(incident.row.lost) for incident in run.drill.incidents] == [False, True]
    assert statuses(run) == ["valid", "invalid"]


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["outage_limit_s", "failover_limit_s"])
def test_limit_fails_the_late_incidents(tmp_path, limit):
    design = Design(waits_s=NEVER, restarts="as a follower", timeout_s=8)
    run = drilled(tmp_path, design, "crash,isolation", **{limit: 6.0})
    assert (run.status, statuses(run)[1]) == ("invalid", "invalid")
    assert (statuses(run)[0] == "invalid") == (limit == "outage_limit_s")


@pytest.fixture
def no_policy(monkeypatch):
    kill = ModelCluster.kill

    async def strand(cluster, nodes):
        return replace(await kill(cluster, nodes), stranded=list(nodes))

    monkeypatch.setattr(ModelCluster, "kill", strand)


@pytest.mark.usefixtures("no_policy")
def test_interruption_shows_no_endless_outage(tmp_path):
    design = Design(waits_s=NEVER, restarts="as a follower", timeout_s=15)
    run = drilled(tmp_path, design, "crash", interrupted_at_s=8, outage_limit_s=60.0)
    row = run.drill.incidents[0].row
    assert row.injections[0].stranded
    assert (run.status, row.needs_operator) == ("vacuous", False)


@pytest.mark.usefixtures("no_policy")
def test_single_node_needs_operator(tmp_path):
    (row,) = drilled(tmp_path, Design(nodes=1), "crash").incidents
    assert row.needs_operator


@pytest.mark.slow
@pytest.mark.usefixtures("no_policy")
@pytest.mark.parametrize(("timeout_s", "status"), [(3, "valid"), (NEVER, "invalid")])
def test_node_without_policy_stays_down(tmp_path, timeout_s, status):
    """Its crash costs a failover, or else lasts until somebody acts, however generous the limit is."""
    design = Design(waits_s=NEVER, restarts="as a follower", timeout_s=timeout_s)
    run = drilled(tmp_path, design, "crash", outage_limit_s=20.0, rate=5)
    (row,) = run.incidents
    assert (run.status, statuses(run)) == (status, [status])
    if status == "valid":
        assert row.outage_s >= timeout_s
        assert row.changes[0].at_s <= row.injections[0].healing_s
    else:
        assert (row.outage_s, figures_of(row)["outage_s"]) == (None, ENDLESS)


@pytest.mark.slow
def test_departure_is_in_its_row(tmp_path, monkeypatch):
    kill, deaths = ModelCluster.kill, Deaths()

    async def reboot(cluster, nodes):
        deaths.departures.append(Departure("n3", is_reboot=True))
        return await kill(cluster, nodes)

    monkeypatch.setattr(ModelCluster, "kill", reboot)
    monkeypatch.setattr(ModelCluster, "deaths", deaths, raising=False)
    monkeypatch.setattr(ModelCluster, "aftermath", Aftermath(("n2",), (), ("a table",)), raising=False)
    run = drilled(tmp_path, SOUND, "isolation,crash")
    assert (run.status, [len(each.departures) for each in run.drill.incidents]) == ("valid", [0, 1])
    terminal = Console(record=True, width=200)
    console.render(terminal, run)
    lines = terminal.export_text().splitlines()
    assert "during crash, the host n3 rebooted" in [line.strip() for line in lines]
    assert lines[-3:-1] == ["the cluster is whole: every node serves; n2 leads", "we have left a table"]


@pytest.mark.slow
def test_broken_node_stops_the_drill(tmp_path):
    design = Design(waits_s=NEVER, broken=("n1",))
    run = drilled(tmp_path, design, "crash,isolation")
    assert run.status != "valid"
    assert outcomes(run) == [Outcome.PLAYED, Outcome.NOT_REACHED]
    assert "after crash: n1 was not healthy" in run.drill.stop
    assert statuses(run)[1] == "vacuous"


@pytest.mark.slow
def test_last_incident_needs_recovery(tmp_path):
    run = drilled(tmp_path, Design(waits_s=NEVER, broken=("n1",)), "crash", rate=5)
    assert (run.status, outcomes(run)) == ("vacuous", [Outcome.PLAYED])
    assert "after crash: n1 was not healthy" in run.reason


@pytest.mark.parametrize(
    ("aftermath", "reason"),
    [
        (Aftermath(problems=("the unit of n3 is down",)), "the unit of n3 is down"),
        (Aftermath(taken_back=(Departure("n1", successor="n2"),)), "we had to stop n1"),
    ],
)
def test_damaged_aftermath_is_not_valid(tmp_path, monkeypatch, aftermath, reason):
    monkeypatch.setattr(ModelCluster, "aftermath", aftermath, raising=False)
    run = drilled(tmp_path, SOUND, "crash")
    assert run.status == "vacuous"
    assert reason in run.reason
    assert "vacuous" in [case.status for case in suite_of_run(run).cases]


def test_two_leaders_stop_the_drill(tmp_path):
    run = drilled(tmp_path, Design(lingers_s=NEVER), "isolation,crash")
    assert outcomes(run) == [Outcome.PLAYED, Outcome.NOT_REACHED]
    assert "n1 and n2 still claimed to lead" in run.drill.stop
    assert legend(run.drill)[-1].endswith("--incidents crash")


@pytest.mark.parametrize("seed", range(3))
def test_second_failure_stays_in_its_shard(tmp_path, seed):
    design = Design(nodes=6, shards=2, waits_s=NEVER, restarts="as a follower")
    system = f"{Described.__module__}:DescribedShards"
    (row,) = drilled(tmp_path, design, "second-failure", system=system, seed=seed).incidents
    assert row.injections[1].nodes == (row.changes[0].successor,)


@pytest.mark.slow
def test_vain_wait_shortens_no_later_one(tmp_path):
    run = drilled(tmp_path, Design(waits_s=NEVER, timeout_s=NEVER), "isolation,hung-server", rate=5)
    (pause,) = run.incidents[1].injections
    assert pause.healing_s - pause.from_s >= 45


def test_interruption_marks_its_incident(tmp_path):
    run = drilled(tmp_path, SOUND, "isolation,crash", interrupted_at_s=5)
    assert run.status != "valid"
    assert outcomes(run) == [Outcome.CUT_SHORT, Outcome.NOT_REACHED]
    assert "interrupted" in run.drill.stop
    assert "--time-limit" not in str(run.verdict)
    assert "isolation was cut short, so its figures may be too small" in legend(run.drill)


def test_drill_that_is_interrupted_at_once_has_asked_for_faults(tmp_path):
    run = drilled(tmp_path, SOUND, "isolation,crash", interrupted_at_s=0)
    assert outcomes(run) == [Outcome.NOT_REACHED] * 2
    assert "no faults were asked for" not in str(run.verdict)


def test_shared_fault_must_work_each_time(tmp_path, monkeypatch):
    """The ledger is content, because the same fault has taken effect in the first incident."""
    kill, kills = ModelCluster.kill, []

    async def kill_only_twice(cluster, nodes):
        kills.append(nodes)
        return await kill(cluster, nodes) if len(kills) <= 2 else Evidence(False, "it survived")

    monkeypatch.setattr(ModelCluster, "kill", kill_only_twice)
    run = drilled(tmp_path, SOUND, "second-failure,crash")
    assert (run.status, outcomes(run)) == ("vacuous", [Outcome.PLAYED, Outcome.NO_EFFECT])
    assert "crash was not tested" in run.reason


def test_switchover_needs_a_successor(tmp_path):
    run = drilled(tmp_path, SOUND, "switchover", system=f"{__name__}:Stubborn")
    assert (run.status, outcomes(run)) == ("vacuous", [Outcome.NO_EFFECT])


def test_bound_client_tests_no_outage(tmp_path):
    run = drilled(tmp_path, SOUND, "isolation", concurrency=1, outage_limit_s=6.0)
    (outage,) = [part for part in run.verdict.parts if part.checker == "outage"]
    assert outage.status.value == "vacuous"


def test_explanation_names_no_unused_node(tmp_path):
    design = Design(restarts="as a follower", clients="first leader", names_server=False)
    run = drilled(tmp_path, design, "isolation", workload="register")
    (found, *_) = counterexamples(run.verdict)
    assert all(step.place.startswith("client of n") for step in found.steps)
    assert not re.search(r" at n\d|n\d( \([^)]*\))? (returned|had ack)", " ".join(found.explanation))


def test_reports_keep_text_as_text(tmp_path):
    text = "<script>&"
    run = drilled(tmp_path, LOSSY, "isolation,crash", about=text)
    html = page(run)
    assert text not in html
    assert html.count('<article class="incident"') == 2
    assert "n1 leads" in html
    assert text in "".join(ElementTree.fromstring(junit([suite_of_run(run)])).itertext())


@pytest.mark.slow
def test_comparison_pairs_rows_by_name(tmp_path):
    before = drilled(tmp_path / "a", LOSSY, "isolation,one-link")
    after = drilled(tmp_path / "b", SOUND, "crash,isolation")
    assert [save(before), save(after)] == [None, None]
    found = compare(RunDir(before.run_dir), RunDir(after.run_dir))
    rows = {name: cells for name, *cells in incident_rows(found)}
    assert rows["isolation"][2:4] == [f"{before.drill.incidents[0].row.lost} to 0", "1"]
    assert rows.keys() == {"isolation", "one-link (only A)", "crash (only B)"}


def test_store_is_drilled_and_analyzed(tmp_path):
    words = ["drill", "--incidents", "crash", "--nodes", "3", "--rate", "20", "--seed", "1", "--json"]
    done = call_harness(tmp_path, *words)
    result = result_of(done)
    (crash,) = result["drill"]["incidents"]
    assert (done.returncode, crash["outcome"], crash["row"]["lost"]) == (0, "played", 0)
    assert result["replay"] == f"harness {' '.join(words)} --cluster sim"
    assert result_of(call_harness(tmp_path, "analyze", "latest", "--json"))["drill"] == result["drill"]
    assert "writes lost" in call_harness(tmp_path, "compare", "latest", "latest").stdout

    history = tmp_path / "runs/latest/history.jsonl"
    history.write_text(history.read_text().partition('"start"')[0])
    (tmp_path / "runs/latest/results.json").unlink()
    (killed,) = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))["drill"]["incidents"]
    assert killed["outcome"] == "cut short"

    (tmp_path / "runs/latest/drill.json").write_text("{")
    assert call_harness(tmp_path, "analyze", "latest").returncode == 254


@pytest.mark.parametrize("option", ["--faults", "--situation", "--time-limit", "--fault-interval"])
def test_options_of_faults_are_refused(tmp_path, option):
    done = call_harness(tmp_path, "drill", option, "1")
    assert (done.returncode, "--incidents" in done.stderr) == (254, True)
