"""Commands and dumps on a real server, as a user runs them."""

import json
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest

from stormcellar.harness.servers.executors.assignment import Deadline
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.search import ServerSearch
from tests.support.command import call_harness, part, printed_replays, result_of
from tests.support.shelves import DEPLOYED, SHELVES, WITH_REGISTERS, Shelves

pytestmark = pytest.mark.real

SEARCH = ("fuzz", "--system", SHELVES, "--seed", "1", "--runs", "1", "--faults", "kill")
ROUND = ("--seed", "1", "--time-limit", "0.1", "--fault-interval", "0.2", "--json")


def test_accepted_bug_hides_no_other(tmp_path):
    accept = ("--accept", "dumps: gained * after drop")
    done = call_harness(tmp_path, *SEARCH, "--set", "flaw=drop+clear", *accept)
    assert done.returncode == 1, done.stdout + done.stderr
    (kept,) = tmp_path.glob("runs/failures/*/schedule.jsonl")
    script, *_ = json.loads(kept.read_text())["scripts"]
    assert [command.split()[0] for command in script["before"]] == ["create", "put", "clear"]
    assert "10 of 10 namespaces" in done.stdout
    assert "'dumps: gained * after drop' came back" in done.stdout
    (page,) = tmp_path.glob("runs/fuzz/*/report.html")
    assert "<code>paint &lt;shelf&gt;</code>" in page.read_text()
    assert "<mark>" in page.read_text()
    (replay,) = printed_replays(done.stdout)
    assert call_harness(tmp_path, *replay).returncode == 1


def journal_in(folder):
    return Journal(next(folder.glob("runs/fuzz/*")))


@pytest.mark.needs("linux")
def test_accepted_crash_hides_no_neighbour(tmp_path):
    done = call_harness(tmp_path, *SEARCH, "--set", "flaw=panics+drop", "--accept", "the shelf is not empty")
    journal = journal_in(tmp_path)
    assert list(journal.findings) == ["dumps: gained * after drop"], done.stdout + done.stderr
    assert journal.accepted["the shelf is not empty"]
    assert [run.purpose for run in journal.runs] == ["commands", "proof"]
    assert call_harness(tmp_path, "analyze", str(journal.folder / "findings/1")).returncode == 1


@pytest.mark.needs("linux")
def test_shrinking_continues_later(tmp_path, monkeypatch):
    def first_without_time(search, plain=ServerSearch._deadline):
        return Deadline(0.0, owes_round=True) if not search.journal.runs else plain(search)

    monkeypatch.setattr(ServerSearch, "_deadline", first_without_time)
    done = call_harness(tmp_path, *SEARCH, "--set", "flaw=clear", "--jobs", "1")
    journal = journal_in(tmp_path)
    assert list(journal.merged) == ["dumps: gained */items"], done.stdout + done.stderr
    assert list(journal.findings) == ["dumps: gained */items after clear"]


def test_finding_names_its_deployment(tmp_path):
    options = ("--system", DEPLOYED, "--seed", "1", "--runs", "2", "--sweep", "off", "--junit", "fuzz.xml")
    done = call_harness(tmp_path, "fuzz", *options)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "in tests.support.shelves:Forgetful:" in done.stdout
    suites = fromstring((tmp_path / "fuzz.xml").read_text())
    assert [suite.get("failures") == "0" for suite in suites] == [True, False]
    replay, *_ = printed_replays(done.stdout)
    assert call_harness(tmp_path, *replay).returncode == 1


def test_correct_server_with_writers(tmp_path):
    options = ("--workload", "dumps", "--seed", "1", "--runs", "1", "--writers", "3")
    done = call_harness(tmp_path, "fuzz", "--system", SHELVES, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "4 of 5 kinds accepted" in done.stdout


@pytest.mark.parametrize(
    ("flaw", "statuses"),
    [("none", ["valid", "valid"]), ("write", ["invalid", "valid"]), ("put", ["valid", "invalid"])],
)
def test_commands_beside_a_model(tmp_path, flaw, statuses):
    options = ("--system", WITH_REGISTERS, "--set", f"flaw={flaw}", "--namespaces", "20")
    result = result_of(call_harness(tmp_path, "run", *options, "--situation", "kill", *ROUND))
    assert [part(result, name)["status"] for name in ("linearizable", "dumps")] == statuses


def test_crash_is_shrunk_to_commands(tmp_path):
    scripts = [{"before": ["create s1", "create s2", "put s1 x", "clear s1"]}]
    (tmp_path / "scripts.json").write_text(json.dumps({"scripts": scripts}))
    options = ("--set", "flaw=panics", "--faults", "none", "--schedule", "scripts.json")
    assert call_harness(tmp_path, "run", "--system", SHELVES, *options, *ROUND).returncode == 1
    done = call_harness(tmp_path, "shrink", "latest")
    assert "create s1\nput s1 x\nclear s1\n" in done.stdout, done.stdout + done.stderr


def test_deployments_share_a_defect(tmp_path):
    options = ("--seed", "1", "--runs", "2", "--sweep", "off", "--jobs", "1", "--junit", "fuzz.xml")
    done = call_harness(tmp_path, "fuzz", "--system", "tests.support.shelves:ForgetfulTwice", *options)
    assert done.returncode == 1, done.stdout + done.stderr
    assert done.stdout.count("seen in  ") == len(printed_replays(done.stdout)) == 1, done.stdout
    assert "also in tests.support.shelves:Forgetful, in " in done.stdout
    suites = fromstring((tmp_path / "fuzz.xml").read_text())
    assert [suite.get("failures") for suite in suites] == ["1", "1"]


class NeverHealthyAgain(Shelves):
    def healthy(self, node):
        return not Path(node.data, "log").stat().st_size


@pytest.mark.needs("linux")
def test_unhealthy_node_is_still_compared(tmp_path):
    call_harness(tmp_path, "fuzz", "--system", f"{__name__}:NeverHealthyAgain", *SEARCH[3:])
    (run,) = journal_in(tmp_path).runs
    assert (run.is_quick, run.rounds[0].commands.across_fault) == (True, Shelves.namespaces_per_round)
