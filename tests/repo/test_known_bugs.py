"""The command in examples/known_bugs, on a tiny library whose releases need no installation."""

import os
import re
import subprocess
import sys
import tomllib
from importlib import import_module
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "examples/known_bugs"
TEST = """
import tiny
from stormcellar import Scenario, operation

class Sums(Scenario):
    @operation(reads=True)
    def add(self):
        assert tiny.add(1, 1) == 2

def test_sums(chaos_run):
    chaos_run(Sums, faults=[], time_limit=0.05)
"""
BUG = "project='Tiny'\nsummary='sums'\nlink='url'\ntest='{test}'\npackage='tiny'\nbad='1'\nfixed='2'"


@pytest.fixture
def command(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]")
    (tmp_path / "test_tiny.py").write_text(TEST)
    for version, operator in (("1", "-"), ("2", "+")):
        folder = tmp_path / f"runs/known-bugs/packages/tiny-{version}"
        (folder / f"tiny-{version}.dist-info").mkdir(parents=True)
        (folder / f"tiny-{version}.dist-info/METADATA").write_text(f"Name: tiny\nVersion: {version}\n")
        (folder / "tiny.py").write_text(f"def add(a, b): return a {operator} b")

    def run(name, entry, *options):
        (tmp_path / "list.toml").write_text("[tiny]\n" + entry.format(test=tmp_path / "test_tiny.py"))
        words = [sys.executable, FOLDER, name, "--list=list.toml", *options]
        words += ["--shrink-time=1"] * (name != "trial")
        env = os.environ | {"PIP_NO_INDEX": "1"}
        return subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)

    return run


@pytest.mark.real
@pytest.mark.slow
def test_table_has_both_releases(command, tmp_path):
    ended = command("table", BUG, "--seeds=2")
    assert re.search(r"\| Tiny \| \[sums]\(url\) \| 1 \| yes \| 1 \| .* \| 2 \| 2 valid \|", ended.stdout), (
        ended
    )
    assert ended.returncode == 0
    unfixed = command("table", BUG.replace("fixed='2'", "fixed='1'"), "--releases=fixed")
    assert (unfixed.returncode, "**unclear**" in unfixed.stdout) == (1, True), unfixed
    [shrunk] = re.findall(r'"path": "(.*)"', (tmp_path / "runs/known-bugs/table.json").read_text())[:1]
    assert Path(shrunk, "reproduction.txt").exists()


@pytest.mark.real
@pytest.mark.slow
def test_trial_keeps_its_first_result(command, tmp_path):
    (tmp_path / "test_tiny.py").write_text(TEST.replace("faults=[]", "faults=[], runs=2"))
    first, second = (command("trial", BUG, "--seeds=1") for _ in range(2))
    assert re.search(r"\| 1 \| 1 of 1 \| \d+ \| 2 \| 0 of 1 \| \d+ \|", first.stdout), first
    assert (second.returncode, second.stderr, second.stdout) == (0, "", first.stdout)
    other = command("trial", f"{BUG}\nfinding='another bug'", "--seeds=1")
    assert (other.returncode, "tiny was not found" in other.stdout) == (1, True), other


@pytest.mark.real
@pytest.mark.slow
def test_hunt_remembers_its_searches(command):
    first, second = (command("hunt", "install=['tiny==1']\ntests=['{test}']") for _ in range(2))
    assert (first.returncode, second.returncode) == (1, 1)
    assert "from seed 1" in first.stderr
    assert (second.stderr, second.stdout) == ("", first.stdout)


def test_listed_tests_exist():
    bugs, projects = (tomllib.loads((FOLDER / name).read_text()) for name in ("bugs.toml", "hunt.toml"))
    hunted = {test for project in projects.values() for test in project["tests"]}
    assert {bug["test"] for bug in bugs.values()} <= hunted
    written = {
        f"{file.name}::{name}"
        for file in FOLDER.glob("test_*.py")
        for name in re.findall(r"^def (test_\w+)", file.read_text(), re.MULTILINE)
    }
    assert hunted == written - {"test_pyraft.py::test_writes_are_kept"}  # which is for real processes


@pytest.mark.parametrize(
    ("trial", "lists"),
    [("blind", ["blind.toml"]), ("second_trial", ["second_trial/jobs.toml", "second_trial/requests.toml"])],
)
def test_each_blind_test_is_listed(trial, lists):
    bugs = [bug for name in lists for bug in tomllib.loads((FOLDER / name).read_text()).values()]
    listed = {bug["test"].partition("::")[0] for bug in bugs}
    assert listed == {str(file.relative_to(FOLDER)) for file in FOLDER.glob(f"{trial}/*/test_*.py")}


@pytest.mark.parametrize(("printed", "has_failed"), [("found 'race: items'", True), ("aimed try 7", False)])
def test_stopped_search_keeps_its_findings(monkeypatch, printed, has_failed):
    monkeypatch.syspath_prepend(FOLDER)
    searches = import_module("searches")
    outcome = searches.Outcome(searches.STOPPED, {}, 100, 0, [], f"stormcellar: {printed}")
    assert outcome.has_failed is has_failed


@pytest.mark.parametrize(
    ("status", "is_expected"), [("vacuous", True), ("invalid", False), ("unknown", False)]
)
def test_vacuous_entry_excuses_no_failure(monkeypatch, status, is_expected):
    monkeypatch.syspath_prepend(FOLDER)
    bug = import_module("table").Bug(**tomllib.loads(BUG), fixed_is_vacuous=True)
    assert bug.expects_of_fixed(status) is is_expected


def test_hunt_passes_unused_time_on(monkeypatch):
    monkeypatch.syspath_prepend(FOLDER)
    hunt, searches = import_module("hunt"), import_module("searches")

    def searched(test, status, runs, cpu_s):
        return hunt.Search([], test, 1, searches.Outcome(status, {status: runs}, cpu_s, 0, [], ""))

    done = [searched("a", "invalid", 5, 10), searched("b", "valid", 50, 50)]
    assert hunt.next_search(["a", "b"], done, 100) == ("b", 51, 40)
    assert hunt.next_search(["a", "b"], done, 60) is None
    assert hunt.next_search(["a"], done[:1], 100) is None
