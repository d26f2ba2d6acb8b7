"""Unfinished aimed tries are only continued with the same code."""

import sys
from pathlib import Path

import pytest

from stormcellar import Service
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.aim.unfinished import fingerprint_of


@pytest.fixture
def fingerprint(tmp_path, monkeypatch):
    for folder in ("project/runs", "library"):
        (tmp_path / folder).mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    Path("app.py").write_text("old")

    def made(word="", since_ns=sys.maxsize, **options):
        definition = Definition(Service(["app.py", "{port}", word], nodes=1, **options))
        with monkeypatch.context() as patch:
            patch.setattr(sys, "path", [str(tmp_path / "library")])
            return fingerprint_of(Plan(nodes=("n1",)), definition, Path("runs"), since_ns)

    return made


@pytest.mark.parametrize(
    ("file", "matters"),
    [
        ("app.py", True),
        ("schema.sql", True),
        (".env", True),
        ("../library/orm.py", True),
        ("runs/plan.json", False),
        ("app.log", False),
    ],
)
def test_changed_file(fingerprint, file, matters):
    before = fingerprint()
    Path(file).write_text("changed")
    assert (fingerprint() != before) is matters


def test_changed_settings(fingerprint, monkeypatch):
    before = fingerprint()
    assert fingerprint("--threads") != before
    assert fingerprint(env={"LOCKS": "off"}) != before
    monkeypatch.setenv("LOCKS", "off")
    assert fingerprint() != before


def test_edit_during_the_search(fingerprint):
    assert fingerprint(since_ns=Path("app.py").stat().st_ctime_ns) is None
