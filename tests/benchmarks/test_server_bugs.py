"""The score of published bugs in real servers, with a stand-in for `harness fuzz`."""

import json
import runpy
import sys
import tomllib
from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from stormcellar.harness.servers.findings.stored_result import StoredResult, restored

FOLDER = Path(__file__).parents[2] / "benchmarks/known_bugs"
LISTED = tomllib.loads((FOLDER / "servers.toml").read_text())
HARNESS = """#!/bin/sh
echo "$RELEASE $*" >>{folder}/commands
mkdir -p runs/fuzz/1
cp "{folder}/$RELEASE" runs/fuzz/1/journal.jsonl
"""
ENTRIES = """
[loss]
summary = "a loss"
link = "url"
system = "tiny"
bad = "conda:tiny=1"
fixed = "conda:tiny=2"
harm = "lost"
nodes = [1]
fault = "kill"
"""


def run(status="valid", cause="", nodes=1, faults=("kill",)):
    trial = {
        "seed": 1,
        "status": status,
        "cause": cause,
        "summary": "",
        "operations": 1,
        "digest": "",
        "replay": "",
    }
    trial["evidence"] = {"faults": dict.fromkeys(faults, True)}
    plan = {"workload": "set", "level": "any", "nodes": nodes, "settings": []}
    return {"type": "run", "purpose": "random", "trial": trial, **plan, "timing": {}}


LOSS = run("invalid", "set: lost")


@pytest.fixture
def servers(monkeypatch):
    monkeypatch.syspath_prepend(FOLDER)
    return import_module("servers")


@pytest.fixture
def score(servers, tmp_path, monkeypatch, capsys):
    """Runs the command, with these runs in the searches of releases 1 and 2. Returns its code and output."""
    harness = tmp_path / "harness"
    harness.write_text(HARNESS.format(folder=tmp_path))
    harness.chmod(0o755)
    (tmp_path / "list.toml").write_text(ENTRIES)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setattr(servers, "HARNESS", harness)
    monkeypatch.setattr(servers.releases, "RESULTS", tmp_path / "results")
    monkeypatch.setattr(servers, "environment_with", lambda release, *_: {"RELEASE": release[-1]})

    def command(journals, *names):
        for release, runs in enumerate(journals, 1):
            (tmp_path / str(release)).write_text("".join(json.dumps(each) + "\n" for each in runs))
        monkeypatch.setattr(sys, "argv", [str(FOLDER), "servers", f"--list={tmp_path / 'list.toml'}", *names])
        with pytest.raises(SystemExit) as ended:
            runpy.run_path(str(FOLDER / "__main__.py"), run_name="__main__")
        return ended.value.code, capsys.readouterr().out

    return command


@pytest.mark.parametrize(
    ("bad", "fixed", "code", "found"),
    [
        (LOSS, run(), 0, 1),
        (LOSS, run("invalid", "crashes"), 0, 1),
        (LOSS, LOSS, 1, 0),
        (run(), run(), 0, 0),
        (run("invalid", "crashes"), run(), 0, 0),
        (run("invalid", "set: lost", nodes=3), run(), 0, 0),
        (run("invalid", "set: lost", faults=["power"]), run(), 0, 0),
    ],
)
@pytest.mark.real
def test_only_the_harm_counts(score, bad, fixed, code, found):
    ended, output = score([[run(), bad], [fixed]])
    assert ended == code
    assert f"Found {found} of the 1 bugs" in output
    assert ("also had this finding: crashes" in output) == ("crashes" in str([bad, fixed]))


@pytest.mark.real
def test_search_without_runs_fails(score):
    assert score([[run("failed", "run not completed")], [run()]])[0] == 2


@pytest.mark.real
def test_searches_get_no_hint(score, tmp_path):
    score([[LOSS], [run()]])
    assert (tmp_path / "commands").read_text().splitlines() == [
        f"{release} fuzz --system tiny --time 1800.0" for release in (1, 2)
    ]


COMPACTED = '{"index":9,"process":2,"f":"compact","key":"watched/","value":{"revision":17}}'
DELETION = "the deletion of watched/a1 at revision 17"
NO_FILE = "failed to find database snapshot file"


@pytest.mark.parametrize(
    ("cause", "sentence", "circumstances", "bugs"),
    [
        ("watches: missed-deletion", f"came to revision 20 without {DELETION}", "", ["etcd-18089"]),
        ("watches: missed-deletion", f"came to revision 200 without {DELETION}1", "", []),
        (
            "watches: early-progress",
            f"reported progress up to revision 20 before {DELETION}",
            "",
            ["etcd-18089"],
        ),
        (
            "watches: early-progress",
            "reported progress up to revision 20 before the write of 1",
            "progress-requests",
            ["etcd-15220"],
        ),
        ("watches: early-progress", "before the write of 1", "crowded-connections", ["etcd-17529"]),
        ("watches: early-progress", "before the write of 1", "crowded-connections progress-requests", []),
        ("watches: shared-revision", "", "past-reads", ["etcd-18667"]),
        ("watches: changed-revision", "", "kill", ["etcd-17780"]),
        ("watches: shared-revision", "", "kill past-reads", []),
        ("crashes: panic", f"failed to open snapshot backend: {NO_FILE}", "", ["etcd-18055"]),
        ("crashes: panic", f"recovering backend from snapshot error: {NO_FILE}", "", []),
    ],
)
def test_bugs_are_told_apart(servers, tmp_path, cause, sentence, circumstances, bugs):
    (tmp_path / "kept").mkdir()
    (tmp_path / "kept/history.jsonl").write_text(COMPACTED)
    record = run("invalid", "another", nodes=3, faults={"kill"} & set(circumstances.split()))
    record["trial"]["violations"] = {"another": "it comes first", cause: sentence}
    behaviours = ",".join(["other", *{*circumstances.split()} - {"kill"}])
    record["trial"]["replay"] = f"harness run --behaviours {behaviours} --seed 1"
    failed = restored(msgspec.convert({**record, "folder": "kept"}, StoredResult))
    of_etcd = {name: servers.ServerBug(**fields) for name, fields in LISTED.items() if "etcd" in name}
    assert [name for name, bug in of_etcd.items() if bug.causes_in(failed, tmp_path)] == bugs


def test_setting_rules_out_a_bug(servers, tmp_path):
    bug = servers.ServerBug(**LISTED["pysyncobj-202"])
    plain, in_parts = (
        restored(msgspec.convert({**LOSS, "settings": settings}, StoredResult))
        for settings in (["election_ms=200"], ["batch_bytes=256"])
    )
    assert bug.causes_in(plain, tmp_path) == ["set: lost"]
    assert bug.causes_in(in_parts, tmp_path) == []


def test_late_entries_are_not_scored(servers, tmp_path, monkeypatch, capsys):
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setattr(servers.releases, "RESULTS", tmp_path)
    bugs = {name: servers.ServerBug(**fields) for name, fields in LISTED.items()}
    progress = servers.Progress(1, 1, 1)
    shown = dict.fromkeys(["etcd-12163", "etcd-21966", "etcd-15271"], progress)
    servers.report(
        bugs, {search: servers.Outcome(progress, shown) for search in servers.planned(bugs, ["bad"])}
    )
    assert "Found 1 of the 19 bugs" in capsys.readouterr().out


@pytest.mark.real
def test_entry_names_its_cluster(score, tmp_path):
    (tmp_path / "list.toml").write_text(f'{ENTRIES}cluster = "netns"')
    score([[LOSS], [run()]])
    assert (tmp_path / "commands").read_text().count("--cluster netns") == 2


def test_every_bug_gets_its_turn(servers):
    bugs = {name: servers.ServerBug(**fields) for name, fields in LISTED.items()}
    nights = [servers.in_turn(bugs, night, 2) for night in range(20261230, 20261235)]
    assert {name for night in nights for name in night} == set(bugs)
    assert all(len(servers.planned(night, ["bad"])) == 2 for night in nights)
