"""The command in benchmarks/known_bugs, on a tiny library whose releases need no installation."""

import json
import re
import runpy
import subprocess
import sys
import tomllib
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import pytest

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "benchmarks/known_bugs"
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
LISTS = (
    "bugs.toml",
    "blind.toml",
    "second_trial/jobs.toml",
    "second_trial/requests.toml",
    "third_trial/jobs.toml",
)
COMMANDS = pytest.mark.parametrize("name", ["table", "trial"])


@pytest.fixture
def load(monkeypatch):
    """Imports a module of the command."""
    monkeypatch.syspath_prepend(FOLDER)
    return import_module


@pytest.fixture
def in_process(load, tmp_path, monkeypatch, capsys):
    """Runs the command in this process, on a list with one entry, and with its results in `tmp_path`."""
    results = tmp_path / "runs/known-bugs"
    results.mkdir(parents=True, exist_ok=True)
    monkeypatch.setattr(load("releases"), "RESULTS", results)
    monkeypatch.setattr(load("table"), "SAVED", results / "table.json")
    monkeypatch.setattr(load("table"), "NEW_SEEDS", results / "new-seeds")
    monkeypatch.setattr(load("trial"), "FOLDER", results / "trial")
    monkeypatch.setattr(load("trial"), "SEARCHES", results / "searches")
    monkeypatch.setattr(load("hunt"), "JOURNAL", results / "hunt.jsonl")

    def run(name, entry, *options):
        (tmp_path / "list.toml").write_text("[tiny]\n" + entry.format(test=tmp_path / "test_tiny.py"))
        monkeypatch.setattr(sys, "argv", [str(FOLDER), name, f"--list={tmp_path / 'list.toml'}", *options])
        with pytest.raises(SystemExit) as ended:
            runpy.run_path(str(FOLDER / "__main__.py"), run_name="__main__")
        return subprocess.CompletedProcess(sys.argv, ended.value.code, *capsys.readouterr())

    return run


@pytest.fixture
def command(in_process, tmp_path, monkeypatch):
    """The command with real searches. Release 1 of the library has the bug, and release 2 has none."""
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    (tmp_path / "pytest.ini").write_text("[pytest]")
    (tmp_path / "test_tiny.py").write_text(TEST)
    for version, operator in (("1", "-"), ("2", "+")):
        folder = tmp_path / f"runs/known-bugs/packages/tiny-{version}"
        (folder / f"tiny-{version}.dist-info").mkdir(parents=True)
        (folder / f"tiny-{version}.dist-info/METADATA").write_text(f"Name: tiny\nVersion: {version}\n")
        (folder / "tiny.py").write_text(f"def add(a, b): return a {operator} b")
    return in_process


@pytest.fixture
def faked(load, in_process, monkeypatch):
    """The command with searches that end as the test says. By default, only seed 1 finds the bug."""
    usual = load("searches").Outcome("valid", {"valid": 1}, 1, 0, [], "")
    found = {"status": "invalid", "names": ["race: items"], "text": "a lost\n  update"}
    fake = SimpleNamespace(run=in_process, bad={1: found}, fixed={}, limits=[])

    def search(requirements, test, limits, **_):
        fake.limits.append(limits)
        if requirements == ["tiny==2"]:
            return replace(usual, **fake.fixed)
        if isinstance(fields := fake.bad.get(limits.seed, fake.bad.get("other", {})), Exception):
            raise fields
        return replace(usual, **fields)

    for module in ("gate", "table"):
        monkeypatch.setattr(load(module), "search", search)
    return fake


@COMMANDS
@pytest.mark.parametrize(
    ("listed", "fields", "code"),
    [
        ("", {}, 0),
        ("", {"status": "invalid", "names": ["a"]}, 1),
        ("fixed_findings=['a']", {"status": "invalid", "names": ["a"]}, 0),
        ("fixed_findings=['a']", {"status": "invalid", "names": ["a", "b"]}, 1),
        ("fixed_findings=['a']", {"status": "invalid", "names": ["a, b"]}, 1),
        ("fixed_findings=['sha256:ca978112ca1bbdca']", {"status": "invalid", "names": ["a"]}, 0),
        ("fixed_findings=['sha256:ca978112ca1bbdca']", {"status": "invalid", "names": ["b"]}, 1),
        ("fixed_findings=['a']", {"status": "invalid"}, 1),
        ("fixed_findings=['a']", {}, 0),
        ("fixed_findings=['a']", {"status": "unknown"}, 1),
        ("fixed_findings=['a']", {"status": "vacuous"}, 1),
        ("fixed_findings=['a']", {"status": "stopped"}, 1),
        ("fixed_findings=['a']", {"status": "invalid", "names": ["a"], "other_statuses": ["failed"]}, 1),
        ("fixed_statuses=['vacuous']", {"status": "vacuous"}, 0),
        ("fixed_statuses=['vacuous']", {"status": "unknown"}, 1),
        ("fixed_statuses=['failed']", {"status": "failed", "names": ["a"]}, 1),
        ("fixed_statuses=['stopped']", {"status": "stopped"}, 2),
        ("fixed_statuses=['invalid']", {"status": "invalid"}, 2),
        ("fixed_findings='a'", {"status": "invalid", "names": ["a"]}, 2),
    ],
)
def test_fixed_release_is_compared(faked, name, listed, fields, code):
    faked.fixed = fields
    assert faked.run(name, f"{BUG}\n{listed}").returncode == code


@COMMANDS
@pytest.mark.parametrize(
    ("listed", "code"),
    [
        ("seed=2", 1),
        ("seed=2\nis_missed=true", 0),
        ("finding='lost update'", 0),
        ("finding='race: items'", 0),
        ("finding='another bug'", 1),
    ],
)
def test_fixed_seed_must_find(faked, name, listed, code):
    assert faked.run(name, f"{BUG}\n{listed}").returncode == code


@COMMANDS
def test_stopped_search_finds_nothing(faked, name):
    faked.bad[1]["status"] = "stopped"
    assert faked.run(name, f"{BUG}\nfinding='lost update'").returncode == 1


@pytest.mark.parametrize("words", ["table --new-seeds=2", "trial --new-seeds=2", "trial --seeds=3"])
def test_new_seeds_only_report(faked, words):
    name, option = words.split()
    ended = faked.run(name, BUG, option)
    assert (ended.returncode, "0 of 2 new seeds" in ended.stdout) == (0, True)
    assert all(f"--seed={limits.seed}" in ended.stdout for limits in faked.limits[-2:])
    faked.bad = {1: {}, "other": faked.bad[1]}
    ended = faked.run(name, BUG, option)
    assert (ended.returncode, "2 of 2 new seeds" in ended.stdout) == (1, True)


def test_broken_new_seed_only_reports(faked, load):
    faked.bad["other"] = load("releases").Problem("it did not run")
    assert faked.run("trial", BUG, "--new-seeds=1").returncode == 0


@COMMANDS
def test_saved_results_pass_nothing(faked, name):
    assert faked.run(name, BUG).returncode == 0
    assert faked.run(name, BUG, "--releases").returncode == 1
    faked.bad = {}
    assert faked.run(name, BUG).returncode == 1


@COMMANDS
def test_entry_sets_the_limits(faked, name):
    faked.run(name, f"{BUG}\nseed=7\nfixed_runs=3\nfinding='lost'")
    bad, fixed = faked.limits
    assert (bad.seed, bad.until) == (7, "lost")
    assert (fixed.seed, fixed.runs, fixed.until, fixed.keeps_going) == (7, 3, "", True)


def test_failing_replay_is_unclear(faked):
    faked.fixed = {"status": "invalid", "names": ["a"]}
    assert "**unclear**" in faked.run("table", BUG).stdout


@pytest.mark.real
@pytest.mark.slow
def test_table_has_both_releases(command, tmp_path):
    ended = command("table", BUG, "--seeds=2", "--shrink-time=1")
    assert re.search(r"\| Tiny \| \[sums]\(url\) \| 1 \| yes \| 1 \| .* \| 2 \| 2 valid \|", ended.stdout), (
        ended
    )
    assert ended.returncode == 0
    saved = json.loads((tmp_path / "runs/known-bugs/table.json").read_text())
    assert Path(saved["tiny bad"]["path"], "reproduction.txt").exists()


@pytest.mark.real
@pytest.mark.slow
def test_search_ends_at_its_finding(command, tmp_path):
    """Both releases have the bug here, so only the search of the fixed one continues to its count."""
    entry = BUG.replace("fixed='2'", "fixed='1'") + "\nfinding='add'\nfixed_runs=4"
    ended = command("trial", entry)
    bad, fixed = (
        json.loads((tmp_path / f"runs/known-bugs/trial/tiny/{release}/outcome.json").read_text())
        for release in ("bad", "fixed")
    )
    assert bad["used_runs"] < fixed["used_runs"]
    assert bad["names"] == fixed["names"] == ["rules: add"]
    assert (ended.returncode, ended.stdout.count("\n- tiny, ")) == (1, 1), ended


@pytest.mark.real
@pytest.mark.slow
def test_default_search_keeps_output(command, tmp_path):
    assert command("search", BUG, "--releases=bad").returncode == 0
    (folder,) = (tmp_path / "runs/known-bugs/searches/tiny").iterdir()
    assert json.loads((folder / "outcome.json").read_text())["status"] == "invalid"
    assert f"--chaos-seed {folder.name.removeprefix('bad-seed-')}" in (folder / "output.txt").read_text()


@pytest.mark.real
@pytest.mark.slow
def test_hunt_remembers_its_searches(command):
    entry = "install=['tiny==1']\ntests=['{test}']"
    first, second = (command("hunt", entry, "--shrink-time=0") for _ in range(2))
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
    [
        ("blind", ["blind.toml"]),
        ("second_trial", ["second_trial/jobs.toml", "second_trial/requests.toml"]),
        ("third_trial", ["third_trial/jobs.toml"]),
    ],
)
def test_each_blind_test_is_listed(trial, lists):
    bugs = [bug for name in lists for bug in tomllib.loads((FOLDER / name).read_text()).values()]
    listed = {bug["test"].partition("::")[0] for bug in bugs}
    assert listed == {str(file.relative_to(FOLDER)) for file in FOLDER.glob(f"{trial}/*/test_*.py")}


@pytest.mark.parametrize("file", LISTS)
def test_lists_can_be_read(load, file):
    for fields in tomllib.loads((FOLDER / file).read_text()).values():
        load("entries").Bug(**fields)


def test_hunt_passes_unused_time_on(load):
    hunt, searches = load("hunt"), load("searches")

    def searched(test, status, runs, cpu_s):
        return hunt.Search([], test, 1, searches.Outcome(status, {status: runs}, cpu_s, 0, [], ""))

    done = [searched("a", "invalid", 5, 10), searched("b", "valid", 50, 50)]
    assert hunt.next_search(["a", "b"], done, 100) == ("b", 51, 40)
    assert hunt.next_search(["a", "b"], done, 60) is None
    assert hunt.next_search(["a"], done[:1], 100) is None
