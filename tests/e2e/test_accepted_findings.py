"""A name for `--accept` stands for one bug, and not for all those with its symptom."""

import pytest

from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.reproducer.folder import FindingFolders
from stormcellar.harness.servers.search import ServerSearch
from tests.support.crates import on_release

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

SEARCH = ("--sweep", "off", "--runs", "1", "--jobs", "1")
COMMANDS = (*SEARCH, "--workload", "dumps", "--writers", "0", "--faults", "kill", "--set", "verbs=copy+drop")
ROUNDS = ("--workload", "set", "--rate", "50", "--time-limit", "0.1", "--fault-interval", "0.4")
SEGFAULT = "crashes: died of SIGSEGV"


@pytest.fixture
def search(tmp_path, monkeypatch):
    monkeypatch.setattr(f"{ServerSearch.__module__}.shrink_isolated", lambda *_: "")  # it takes minutes
    monkeypatch.setattr(FindingFolders, "try_scripts", lambda *_: None)

    def search(flaws, *options, accept=()):
        """Returns the output, and the names of the findings."""
        accepting = [word for text in accept for word in ("--accept", text)]
        done = on_release(tmp_path, flaws, "fuzz", *options, *accepting)
        findings = Journal(max(tmp_path.glob("runs/fuzz/2*"))).findings.values()
        assert done.returncode == bool(findings), done.stdout + done.stderr
        return done.stdout, sorted(finding.signature.name for finding in findings)

    return search


@pytest.mark.parametrize(
    ("accepted", "found"), [([], ["copy", "drop"]), (["copy"], ["drop"]), (["copy", "drop"], [])]
)
def test_each_fatal_command_is_a_finding(search, accepted, found):
    accept = [f"{SEGFAULT} after {verb}" for verb in accepted]
    output, names = search("copy-segfaults drop-segfaults", *COMMANDS, accept=accept)
    assert names == [f"{SEGFAULT} after {verb}" for verb in found]
    assert "did not come back; remove" not in output


@pytest.mark.parametrize(
    ("flaw", "found"), [("forgets", []), ("forgets-in-pause", ["set: lost after a pause"])]
)
def test_accepted_trigger_is_tried_alone(search, flaw, found):
    situation = ("--situation", "kill:all; heal kill; pause:all")
    output, names = search(flaw, *SEARCH, *ROUNDS, *situation, accept=["set: lost after a kill"])
    assert names == found, output
    assert ("did not come back; remove" in output) == bool(found)


def test_earlier_name_lists_what_it_absorbs(search):
    output, names = search("forgets", *SEARCH, *ROUNDS, "--situation", "kill:all", accept=["set: lost"])
    assert not names
    assert "absorbed 'set: lost after a kill'" in output


@pytest.mark.parametrize("flaw", ["restart-exits", "restart-gives-up"])
def test_last_words_tell_exits_apart(tmp_path, flaw):
    name = "crashes: exited with status 1 after a kill (the manifest is missing)"
    done = on_release(tmp_path, flaw, "fuzz", "--sweep", "only", "--runs", "1", "--accept", name)
    assert (done.returncode == 1) == (flaw == "restart-gives-up"), done.stdout
    assert ("did not come back; remove" in done.stdout) == (flaw == "restart-gives-up")


def test_sweep_counts_the_accepted_loss(tmp_path):
    done = on_release(tmp_path, "forgets", "fuzz", "--sweep", "only", "--runs", "1", "--accept", "set: lost")
    assert "'set: lost' came back" in done.stdout
