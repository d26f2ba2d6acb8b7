"""Real servers that are wiped, replaced and upgraded: each flaw is found, and the correct twin stays
valid."""

import json

import pytest

from tests.e2e.test_crashes_and_starts import schedule
from tests.support.command import call_harness, part, result_of
from tests.support.vault import VAULT

pytestmark = pytest.mark.real

N1 = {"target": "n1", "nodes": ["n1"]}
NETNS = pytest.param("netns", marks=pytest.mark.needs("root", "sshd", "iptables"))
SOON = {"limit_s": 30}


def run(tmp_path, options, system=VAULT, *more):
    done = call_harness(tmp_path, "run", "--system", system, "--seed", "1", "--json", *options.split(), *more)
    return result_of(done)


def ledger(tmp_path):
    return json.loads((tmp_path / "runs/latest/faults.json").read_text())


def until_it_strikes(tmp_path, options, f):
    """A flaw only shows if a write came before the fault, which takes longer on a busy machine."""
    for at_s in (0.5, 2, 8):
        result = run(tmp_path, f"{options} --time-limit {at_s + 0.5} {schedule(tmp_path, (at_s, f, N1))}")
        events = map(json.loads, (tmp_path / "runs/latest/history.jsonl").read_text().splitlines())
        if any(op["f"] == "add" and op.get("type") == "ok" and op["time"] < at_s * 1e9 for op in events):
            break
    return result


@pytest.mark.parametrize(
    ("flaw", "fault", "f", "words"),
    [
        ("wipe", "wipe", "wipe-node", "wiped"),
        ("replace", "replace", "replace-node", "wiped"),
        ("upgrade", "upgrade", "upgrade-forward", "upgraded"),
        ("downgrade", "upgrade:back", "upgrade-back", "unknown format"),
        ("wipe", "new-disk", "new-disk", "wiped"),
    ],
)
def test_flaw_is_found(tmp_path, flaw, fault, f, words):
    result = until_it_strikes(tmp_path, f"--set flaw={flaw} --faults {fault} --recovery-limit 1", f)
    assert (result["status"], result["failures"]) == ("invalid", [])
    assert words in result["verdict"]["summary"]


@pytest.mark.parametrize("cluster", ["local", NETNS])
def test_correct_twin_survives_all(tmp_path, cluster):
    faults = schedule(
        tmp_path,
        *[(0.5, "wipe-node", N1), (0.6, "wipe-end", SOON)],
        *[(0.7, "replace-node", N1), (0.8, "replace-end", SOON)],
        *[(0.9, "upgrade-forward", N1), (1.0, "upgrade-end", SOON)],
        *[(1.1, "new-disk", N1), (1.2, "end-new-disk", None), (1.3, "upgrade-back", N1)],
    )
    result = run(
        tmp_path, f"--cluster {cluster} --faults wipe,replace,upgrade,new-disk --time-limit 2 {faults}"
    )
    assert result["status"] in ("valid", "vacuous")  # a busy machine may leave the clients too little time
    assert (result["failures"], result["stayed_down"]) == ([], {})
    assert part(result, "faults")["status"] == "valid"
    assert [(entry["observed"], entry["error"]) for entry in ledger(tmp_path)] == [(True, None)] * 5
    page = (tmp_path / "runs/latest/report.html").read_text()
    releases = page.partition("releases of n3")[2].partition("</pre>")[0].rpartition(">")[2]
    assert [line.split()[0] for line in releases.splitlines()] == ["1", "2", "1"]


def test_removed_member_is_still_asked(tmp_path, monkeypatch):
    monkeypatch.setattr("stormcellar.harness.cluster.node_steps.REMOVED_S", 30)  # or until it exits
    faults = schedule(tmp_path, (0.5, "replace-node", N1))
    options = f"--set flaw=removed --faults replace --time-limit 1 {faults}"
    assert part(run(tmp_path, options, "tests.support.vault:Monitored"), "crashes")["kinds"] == [
        "panic: not a member"
    ]


@pytest.mark.needs("etcd")
def test_etcd_gets_a_new_member(tmp_path):
    """Older releases panic if a removed member is asked for its status (etcd-io/etcd#21966)."""
    faults = schedule(tmp_path, (1, "replace-node", N1))
    options = f"--faults replace --set learners=true --time-limit 2 --rate 30 --concurrency 3 {faults}"
    result = run(tmp_path, options, "etcd", "--accept", "failed to find local ID")
    assert result["status"] in ("valid", "vacuous")
    (entry,) = ledger(tmp_path)
    assert (entry["observed"], entry["error"]) == (True, None)


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
def test_files_reach_a_node_s_own_disk(tmp_path):
    faults = schedule(tmp_path, (0.5, "wipe-node", {"target": "n2", "nodes": ["n2"]}))
    options = f"--nodes 2 --faults wipe,power --time-limit 1 {faults}"
    result = run(tmp_path, options, "tests.support.diary:Formatted")
    assert (result["failures"], result["stayed_down"]) == ([], {})
    assert [(entry["observed"], entry["error"]) for entry in ledger(tmp_path)] == [(True, None)]
