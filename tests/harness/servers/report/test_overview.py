"""The table of findings, in the terminal and on the page."""

import io
import json
import shutil
from random import Random

import pytest
from msgspec.structs import replace

from stormcellar.checkers.dumps.sides import SIDES, DumpPair
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.executors.single_node.format_9 import SIDES_FILE
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.findings.stored_result import StoredResult, restored
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.failure import Place, failures_in
from stormcellar.harness.servers.report import summary
from stormcellar.harness.servers.report.overview import DeploymentFindings, rows_of
from stormcellar.harness.servers.report.page import page
from stormcellar.harness.servers.report.search_report import print_findings, print_table
from stormcellar.terminal import Console
from tests.support.seeds import seeds

LOST, LOST_WRITE, STALE, PANIC = (
    "set: lost",
    "linearizable: lost write",
    "linearizable: stale read",
    "crashes: lost x",
)


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path)


def run(*causes, reason="7 is gone", situation="power:all", **facts):
    status, usual = "invalid" if causes else "valid", {"workload": "set", "level": ""}
    trial = Trial(
        1, status, "".join(causes[:1]), reason, 1, "", "harness run", violations=dict.fromkeys(causes, reason)
    )
    evidence = Evidence(faults=dict.fromkeys(situation.split(" after "), True))
    played = RoundRecord(
        evidence=evidence, situation=situation, seed=1, status=status, seconds=1, is_reached=True, **usual
    )
    facts = {"purpose": "repeat" if "of_cause" in facts else "random", "settings": (), **facts}
    return restored(StoredResult(trial=trial, nodes=3, rounds=(played,), **usual, **facts))


@pytest.mark.parametrize(
    ("runs", "names"),
    [
        ([run(LOST, LOST_WRITE, "durability")], [LOST]),
        ([run(LOST), run(LOST_WRITE), run("durability")], [LOST]),
        ([run(LOST), run(LOST_WRITE), run(LOST_WRITE, of_cause=LOST_WRITE)], [LOST_WRITE]),
        ([run(LOST), run(LOST_WRITE, situation="kill")], [LOST, LOST_WRITE]),
        ([run(LOST), run(LOST_WRITE, settings=("sync=no",))], [LOST, LOST_WRITE]),
        ([run(LOST, situation=""), run(LOST_WRITE, situation="")], [LOST, LOST_WRITE]),
        ([run(LOST, situation="kill"), run(LOST_WRITE, situation="kill after kill")], [LOST]),
        ([run(LOST, STALE), run(STALE)], [LOST, STALE]),
        ([run(STALE), run(STALE), run(LOST), run(PANIC)], [PANIC, LOST, STALE]),
    ],
)
def test_one_row_for_each_harm(journal, runs, names):
    for each in runs:
        journal.add(each)
    assert [row.name for row in rows_of(journal)] == names


@pytest.mark.parametrize("seed", seeds(20))
def test_no_cause_is_dropped(journal, seed):
    random, output = Random(seed), io.StringIO()
    for _ in range(random.randint(1, 6)):
        causes = random.sample([LOST, LOST_WRITE, STALE, PANIC, "durability"], random.randint(1, 3))
        purpose = random.choice([{}, *[{"of_cause": name} for name in journal.findings]])
        journal.add(run(*causes, situation=random.choice(["kill", "power"]), **purpose))
    print_findings(Console(file=output), journal)
    html = page(journal, "invalid", "", {}, [])
    for name in journal.findings:
        assert output.getvalue().count(name) == html.count(f"<h3>{name}</h3>") == 1


def test_table_in_a_log(journal):
    result = run(LOST, STALE, trigger="after the kill of n1, n2 at 1 s, with the behaviours a, b and c")
    lost, stale = failures_in(result.trial)
    journal.add(result.with_outcome(failures=(replace(lost, place=Place("after the kill of n1, n2")), stale)))
    journal.add(run(LOST, of_cause=LOST))
    journal.add(run(of_cause=LOST))
    print_findings(Console(file=(output := io.StringIO()), width=30), journal)
    assert output.getvalue().strip().splitlines() == [
        "seen in  reproduced  finding",
        "1 run    1 of 2      set: lost",
        "                     after the kill of n1, n2, 7 is gone",
        "                     also seen in its runs: 'linearizable: stale read'",
        "                     harness run",
    ]


@pytest.mark.parametrize(
    ("cluster", "programs", "start"),
    [
        ("local", ["sudo"], ""),
        ("netns", [], ""),
        ("netns", ["sudo", "harness"], "sudo "),
        ("netns", ["sudo"], 'sudo env "PATH=$PATH" '),
    ],
)
def test_sudo_only_where_needed(tmp_path, monkeypatch, cluster, programs, start):
    RunDir(tmp_path).write_plan(Plan(cluster=cluster))
    monkeypatch.setattr(shutil, "which", lambda name, path=None: name in programs)
    assert summary.replay_of(tmp_path) == f"{start}harness replay {tmp_path}"


@pytest.mark.parametrize("is_damaged", [False, True])
def test_page_begins_with_the_essentials(journal, is_damaged):
    sides = DumpPair(("<i>", "now"), {"<u>": "<s>"}, {}, ("<u>",)).details()[SIDES]
    (journal.folder / "kept").mkdir()
    (journal.folder / "kept" / SIDES_FILE).write_text("{" if is_damaged else json.dumps(sides))
    journal.add(run("dumps: lost", folder="kept"))
    html = page(journal, "invalid", "", {}, [], ["power:all"], ["reached little"]).partition("<body")[2]
    places = [
        html.index(text) for text in ('"verdict"', "dumps: lost", "reached little", "power:all", "<h3>")
    ]
    assert places == sorted(places)
    assert ("&lt;s&gt;&quot;</mark></td><td><mark>absent" in html) != is_damaged
    assert not [tag for tag in ("<i>", "<u>", "<s>") if tag in html]


def test_progress_counts_different_situations(journal):
    for situation in ("kill", "kill", "pause"):
        journal.add(run(situation=situation))
    assert summary.covered(journal) == "3 rounds, 2 different situations"


def test_one_table_for_all_deployments(tmp_path_factory):
    deployments = [
        DeploymentFindings(name, Journal(tmp_path_factory.mktemp(name))) for name in ("one", "two")
    ]
    deployments[0].journal.add(run(LOST))
    deployments[1].journal.add(run(LOST, reason="8 is gone"))
    deployments[1].journal.add(run(PANIC, reason="n1 panicked"))
    print_table(Console(file=(output := io.StringIO())), deployments)
    assert [line[21:] for line in output.getvalue().splitlines() if line] == [
        *("finding", PANIC, "in two:", "n1 panicked", "harness run"),
        *(LOST, "in one:", "7 is gone", "harness run", "in two:", "8 is gone", "harness run"),
    ]
