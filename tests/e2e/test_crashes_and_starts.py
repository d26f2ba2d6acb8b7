"""Nodes that exit by themselves, nodes that start slowly, and stalled disks, on real servers."""

import json

import pytest

from tests.support.command import call_harness, doubts, part, result_of
from tests.support.diary import DIARY

pytestmark = pytest.mark.real

NETNS = pytest.param("netns", marks=pytest.mark.needs("root", "sshd", "iptables"))


def run(tmp_path, options, system=DIARY):
    done = call_harness(tmp_path, "run", "--system", system, "--seed", "1", "--json", *options.split())
    return done.returncode, result_of(done)


def schedule(tmp_path, *faults):
    lines = [
        json.dumps({"time": round(at_s * 1e9), "process": "nemesis", "f": f, "value": value})
        for at_s, f, value in faults
    ]
    (tmp_path / "faults.jsonl").write_text("\n".join(lines) + "\n")
    return "--schedule faults.jsonl"


def history(tmp_path):
    return [json.loads(line) for line in (tmp_path / "runs/latest/history.jsonl").read_text().splitlines()]


@pytest.mark.parametrize("cluster", ["sim", "local", NETNS])
def test_panic_is_a_finding(tmp_path, cluster):
    options = f"--cluster {cluster} --set flaw=panics --faults none --time-limit 3 --min-operations 60"
    code, result = run(tmp_path, options)
    crashes = part(result, "crashes")
    assert (code, result["failures"]) == (1, [])
    assert crashes["kinds"] == ["panic: slice bounds out of range [N:]"]
    assert (crashes["details"]["exit_status"], crashes["details"]["log"][-1]) == (2, "main.write()")
    restarted = max(op["index"] for op in history(tmp_path) if op["f"] == "crash")
    assert part(result, "recovery")["status"] == "valid"
    assert restarted < len(history(tmp_path)) - 1
    again = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))
    assert part(again, "crashes") == crashes


@pytest.mark.needs("root", "sshd", "iptables", "mkfs.ext4")
def test_store_survives_older_files(tmp_path):
    options = "--cluster netns --nodes 3 --faults files:restore --time-limit 4 --fault-interval 2"
    code, result = run(tmp_path, options, "store")
    assert (code, part(result, "replicas")["status"]) == (0, "valid"), result["summary"]


def test_described_exit_is_expected(tmp_path):
    options = "--cluster sim --set flaw=panics --faults none --time-limit 3"
    code, result = run(tmp_path, options, "tests.support.diary:Excused")
    assert (code, doubts(result)) == (0, {})
    assert any("which its description expects" in note for note in result["notes"])


@pytest.mark.needs("root", "sshd", "iptables")
def test_slow_restart_is_no_violation(tmp_path):
    options = "--cluster netns --set flaw=panics --faults none --time-limit 3 --min-operations 60"
    _, result = run(tmp_path, options, "tests.support.diary:Convalescent")
    assert any(op["f"] == "crash" for op in history(tmp_path))
    assert (result["stayed_down"], part(result, "recovery")["status"]) == ({}, "valid")


def test_failpoint_may_end_its_node(tmp_path):
    _, result = run(tmp_path, "--faults failpoint --fault-interval 2 --time-limit 4")
    assert result["status"] in ("valid", "vacuous")
    assert not result["stayed_down"]
    assert any("as the fault failpoint allows" in note for note in result["notes"])
    assert part(result, "recovery")["status"] == "valid"


@pytest.mark.parametrize("cluster", ["local", NETNS])
def test_partition_heals_during_start(tmp_path, cluster):
    """n2 only listens once it has reached n1."""
    n2, cut = {"nodes": ["n2"], "target": "n2"}, {"shape": "one", "grudge": {"n1": ["n2"], "n2": ["n1"]}}
    faults = schedule(
        tmp_path, (0.5, "kill", n2), (1, "partition", cut), (1.5, "start", n2), (3, "heal-partition", None)
    )
    _, result = run(
        tmp_path, f"--cluster {cluster} --nodes 2 --faults kill,partition --time-limit 4 {faults}"
    )
    events = [op for op in history(tmp_path) if op["process"] == "nemesis"]
    assert [op["f"] for op in events[4:10:2]] == ["start", "heal-partition", "await-start"]
    assert events[5]["value"]["starting"] == ["n2"]
    assert (result["stayed_down"], result["failures"]) == ({}, [])
    assert not any(op.get("error") for op in events)


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
@pytest.mark.parametrize(("flaw", "status"), [("early", "invalid"), ("none", "valid")])
def test_stall_loses_early_acknowledgements(tmp_path, flaw, status):
    """The first addition during the stall is acknowledged, and no later one can hide its loss."""
    stall = {"target": "n1", "nodes": ["n1"], "stall_ms": 300, "isolated": ["n2"]}
    faults = schedule(tmp_path, (1, "power-stall-isolate", stall), (2, "power-stall-end", None))
    options = f"--nodes 2 --workload set --set flaw={flaw} --faults power-stall --time-limit 6 {faults}"
    _, result = run(tmp_path, options)
    assert (result["plan"]["cluster"], result["faults"][0]["observed"]) == ("netns", True)
    assert part(result, "set")["status"] == status


@pytest.mark.parametrize("cluster", ["local", NETNS])
def test_report_describes_the_server(tmp_path, cluster):
    run(tmp_path, f"--cluster {cluster} --set flaw=panics --faults none --time-limit 3 --min-operations 60")
    folder = tmp_path / "runs/latest"
    setup = json.loads((folder / "servers.json").read_text())["nodes"]["n1"]
    assert setup["version"].startswith("Python 3.")
    assert setup["commands"]["diary"].endswith("/data panics -")
    assert setup["files"]["diary.conf"] == "pages 7\nlogin ***\nadmin_token = ***\n"
    samples = [json.loads(line) for line in (folder / "servers.jsonl").read_text().splitlines()]
    assert ["n1"] in [sample["leaders"] for sample in samples]
    assert f"login {'*' * 32} " in (folder / "nodes/n1.log").read_text()
    page = (folder / "report.html").read_text()
    assert "read &lt;b&gt;the settings&lt;/b&gt;" in page
    assert "main.write()" in page
    assert "abc123" not in page


@pytest.mark.parametrize("cluster", ["sim", "local", NETNS])
def test_panic_in_graceful_stop(tmp_path, cluster):
    n1 = {"nodes": ["n1"], "target": "n1"}
    faults = schedule(tmp_path, (0.5, "stop", n1), (0.6, "restart-start", n1))
    code, result = run(
        tmp_path, f"--cluster {cluster} --set flaw=shutdown --faults restart --time-limit 2 {faults}"
    )
    assert (code, part(result, "crashes")["kinds"]) == (1, ["panic: close of closed channel"])


def test_crash_of_a_child(tmp_path):
    code, result = run(tmp_path, "--set flaw=child --faults none --time-limit 1 --min-operations 20")
    assert (code, part(result, "crashes")["kinds"]) == (1, ["died of SIGSEGV"])


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
def test_start_on_a_small_disk(tmp_path):
    code, result = run(tmp_path, "--faults power --time-limit 2", "tests.support.diary:Cramped")
    assert code == 255
    assert "the disk of 32 MiB that the harness gave n1 is full" in result["summary"]


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
@pytest.mark.parametrize(("flaw", "status"), [("early", "invalid"), ("none", "valid")])
def test_power_fails_before_a_sync(tmp_path, flaw, status):
    """The step is only armed, so the explanation must take its time from the healing."""
    armed = {"at": "crash-before=sync.diary", "hold_s": 1}
    faults = schedule(tmp_path, (1, "power-step", armed), (4, "power-step-end", None))
    options = f"--workload set --set flaw={flaw} --faults power-step --time-limit 6 {faults}"
    _, result = run(tmp_path, options)
    (strike,) = result["faults"][0]["strikes"]
    assert (part(result, "set")["status"], result["failures"], result["stayed_down"]) == (status, [], {})
    if flaw == "early":
        assert (
            f"powered off just before sync.diary at {strike['at_s']:.1f} s" in part(result, "set")["summary"]
        )
