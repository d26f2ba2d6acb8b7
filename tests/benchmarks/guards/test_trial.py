from __future__ import annotations

import sys

import pytest

from benchmarks.guards import table
from benchmarks.guards.__main__ import main
from benchmarks.guards.listing import Guard
from benchmarks.guards.project import Project, Search
from benchmarks.guards.results import Case, Results, Settings, Version, outcome_of, read
from benchmarks.guards.selection import Change, Reach, Selection, Traced, select
from benchmarks.project_copy import command_for_copy, fresh_copy

GUARD = Guard("app.py:1", "app.py", "update_fields")
CASE = Case(GUARD, Selection(["test_a"], [], ["test_a"], runs_in_request=True))
APP = """
from flask import Flask
from sqlalchemy import create_engine, text

app, engine = Flask(__name__), create_engine("sqlite:///app.db")

def locked(db):
    lock = "" if db.dialect.name == "sqlite" else " FOR UPDATE"
    return db.scalar(text("SELECT visits FROM pages" + lock))

@app.post("/visit")
def visit():
    with engine.begin() as db:
        db.execute(text(f"UPDATE pages SET visits = {locked(db) + 1}"))
    return ""

def untested(page):
    page.save(update_fields=["title"])
"""
TESTS = """
from app import app, engine, text

def test_visit():
    with engine.begin() as db:
        db.execute(text("CREATE TABLE pages (id int PRIMARY KEY, visits int)"))
        db.execute(text("INSERT INTO pages VALUES (1, 0)"))
    assert app.test_client().post("/visit").status_code == 200

def test_other():
    pass
"""


def searched(*names, exit_code=0, failed_tests=(), is_whole=True):
    return Search(exit_code, list(names), list(failed_tests), is_whole, output=[])


def reaching(test, path="view", is_request=True, has_passed=True, is_set_up=False, statements=9):
    reach = Reach("seats", ("taken",), path, is_request, is_set_up, GUARD.name)
    return Traced(test, has_passed, [reach], [], statements)


def changing(test, table_name, path, columns=("taken", "price"), is_set_up=False):
    return Traced(test, True, [], [Change(table_name, columns, path, True, is_set_up)], 9)


@pytest.mark.parametrize("seed", range(5))
def test_chosen_tests_are_varied(seed):
    suite = [
        changing("partner", "seats", "cancel"),
        *(reaching(f"request {number}") for number in range(9)),
        reaching("direct", "task", is_request=False),
        reaching("broken", "admin", has_passed=False),
        changing("other table", "shows", "rename"),
        changing("same column", "seats", "free", ("taken",)),
        changing("set-up", "seats", "save", is_set_up=True),
        reaching("factory", "create", is_set_up=True),
        reaching("test_claim_races", "claim"),
        reaching("long", "checkout", statements=5_000),
    ]
    selection = select(GUARD, suite, most_tests=2, most_partners=2, seed=seed)
    assert [test.split()[0] for test in selection.all] == ["partner", "request", "direct"]
    assert selection.partners == ["partner"]


def test_idle_guard_is_passed_over():
    busy = Traced("busy", True, reaching("").reached, changing("", "seats", "view").changes, 9)
    assert select(GUARD, [reaching("idle"), busy], most_tests=3, most_partners=2, seed=1).all == ["busy"]


def test_one_long_test_is_enough():
    suite = [reaching(f"long {statements}", statements=statements) for statements in (900, 700, 800)]
    assert select(GUARD, suite, most_tests=3, most_partners=2, seed=1).all == ["long 700"]


@pytest.mark.parametrize(
    ("removed", "unchanged", "verdict"),
    [
        (searched("old", "new"), searched("old"), "found"),
        (searched("old"), searched("old", "other"), "missed"),
        (searched("race: a.n in GET /", "race: a.n in PUT /"), searched("race: a.n in GET /"), "found"),
        (searched("race: a.n in PUT /"), searched("race: a.n in GET /"), "missed"),
        (searched("new"), searched(is_whole=False), "probably found"),
        (searched(), None, "missed"),
        (searched(exit_code=3), None, "missed"),
        (searched("new"), searched(exit_code=3), "missed"),
        (searched("new"), None, "waiting"),
        (None, None, "waiting"),
        (searched("new", exit_code=1, failed_tests=["test_a"]), searched(), "tests fail"),
    ],
)
def test_only_new_findings_count(removed, unchanged, verdict):
    assert outcome_of(CASE, Version({GUARD.name: removed}, {CASE.baseline: unchanged})).verdict == verdict


def test_table_compares_versions():
    harmless = Case(Guard("app.py:2", "app.py", "F()"), CASE.selection)
    versions = {
        "old": Version({"app.py:1": searched(), "app.py:2": searched()}),
        "new": Version({"app.py:1": searched("lost"), "app.py:2": searched()}, {CASE.baseline: searched()}),
    }
    results = Results("shop", Settings("", [], 2, 1, 3, 2), 7, [CASE, harmless], versions=versions)
    *_, old, new = table.lines([results], {"shop/app.py:2": "A lock backs it up."})
    assert (old, new) == ("old: found 0 of 1", "new: found 1 of 1")


def test_copy_cannot_reach_original(tmp_path):
    for name in ("app.py", "races-accepted.txt", "runs/races/searched.json", "env/pyvenv.cfg"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("original")
    (tmp_path / "link.py").symlink_to(tmp_path / "app.py")
    with fresh_copy(tmp_path) as copy:
        assert sorted(path.name for path in copy.rglob("*")) == ["app.py", "link.py", "runs"]
        (copy / "link.py").write_text("changed")
    assert (tmp_path / "app.py").read_text() == "original"
    assert command_for_copy(["env/bin/pytest", "-q"], tmp_path) == [f"{tmp_path}/env/bin/pytest", "-q"]


@pytest.mark.real
@pytest.mark.needs("postgres", "mounts")
def test_removed_lock_is_found(tmp_path, monkeypatch, capsys):
    folder, path = tmp_path / "pages", tmp_path / "results.json"
    files = {"app.py": APP, "test_app.py": TESTS, "pytest.ini": "[pytest]\npythonpath = ."}
    folder.mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    options = ["run", str(folder), f"--results={path}", "--label=now", "--search-time=10m"]
    command = ["--", sys.executable, "-m", "pytest", "-p", "stormcellar.harness.pytest_plugin"]

    assert main([*options, *command]) == 0
    results = read(path)
    lock, untested = (outcome_of(case, results.versions["now"]) for case in results.cases)
    assert lock == ("found", "race: pages.visits too low in app.visit")
    assert untested.verdict == "no test"
    assert results.cases[0].selection.all == ["test_app.py::test_visit"]
    assert {file.name: file.read_text() for file in folder.iterdir()} == files

    monkeypatch.delattr(Project, "_run")
    assert main([*options, *command]) == 0, "the file has everything, so nothing runs again"
    assert main([*options, "--seed=2", *command]) == 2
    assert "other seed" in capsys.readouterr().err
