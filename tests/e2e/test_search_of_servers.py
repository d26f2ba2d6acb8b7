"""`harness fuzz` on real servers, as a command."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest

from tests.support.command import call_harness, environment, eventually, part, printed_replays, result_of
from tests.support.diary import DIARY

pytestmark = pytest.mark.real

SEARCH = ("fuzz", "--system", DIARY, "--seed", "1")


def started(tmp_path, *words):
    return subprocess.Popen(
        [sys.executable, "-m", "stormcellar.harness", *words],
        cwd=tmp_path,
        env=environment(PYTHONPATH=str(Path(__file__).parents[2])),
        stdout=subprocess.PIPE,
        text=True,
    )


def journal(tmp_path):
    (path,) = tmp_path.glob("runs/fuzz/*/journal.jsonl")
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
def test_correct_server_leaves_only_results(tmp_path, monkeypatch):
    """A whole start has fourteen rounds, which would take a minute at the diary's slow pace."""
    monkeypatch.setattr("stormcellar.harness.servers.strategies.rounds.strategy.ROUNDS_MAX", 2)
    monkeypatch.setattr("stormcellar.harness.servers.strategies.sweep.strategy.JOB_S", 1.0)
    options = ("--cluster", "netns", "--runs", "1", "--workload", "register", "--junit", "fuzz.xml")
    done = call_harness(tmp_path, *SEARCH, *options, "--rate", "200", "--op-timeout", "1")
    runs = [record for record in journal(tmp_path) if record["type"] != "sweep"]
    assert "  crash points  " in done.stdout
    assert {run["trial"]["status"] for run in runs} <= {"valid", "vacuous"}, done.stdout
    assert done.returncode in (0, 3)
    assert len(runs) == 1
    planned = [each for each in runs[0]["rounds"] if not (each.get("at_step") or each.get("is_reread"))]
    *singles, restart = filter(None, [each["situation"] for each in planned])
    assert len(singles) == len(set(singles)) >= 2
    assert restart == "kill alone"
    assert "\ncovered\n  faults  " in done.stdout
    assert fromstring((tmp_path / "fuzz.xml").read_text()).get("failures") == "0"
    assert "without slow: the cluster netns cannot inject them" in done.stdout
    (folder,) = tmp_path.glob("runs/fuzz/*")
    assert not list(folder.glob("runs/*"))
    assert "power-stall" in (folder / "report.html").read_text()


def test_crash_is_repeated_and_shrunk(tmp_path):
    options = ("--cluster", "local", "--set", "flaw=panics", "--faults", "none", "--time-limit", "0.1")
    done = call_harness(tmp_path, *SEARCH, *options, "--min-operations", "30", "--runs", "1", "--jobs", "3")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "1 run    3 of 3      crashes: panic: slice bounds out of range [N:]" in done.stdout
    (folder,) = tmp_path.glob("runs/fuzz/*")
    assert (folder / "runs/1/report.html").exists()
    assert (folder / "runs/1-smallest/report.html").exists()
    assert (folder / "findings/1/history.jsonl").read_text() == (
        folder / "runs/1-smallest/history.jsonl"
    ).read_text()
    assert (
        "slice bounds out of range" in (folder / "findings/1/report.md").read_text().partition("## Logs")[2]
    )
    assert list(tmp_path.glob("runs/failures/fuzz-*/schedule.jsonl"))


def test_finding_keeps_its_earlier_rounds(tmp_path):
    """The server only forgets the first round's keys if it is restarted after later ones."""
    options = ("--cluster", "local", "--set", "flaw=forgets", "--workload", "register", "--rate", "200")
    chosen = ("--situation", "kill", "--op-timeout", "1", "--runs", "1", "--jobs", "1", "--time", "20m")
    with started(tmp_path, *SEARCH, *options, *chosen) as search:
        try:
            eventually(lambda: list(tmp_path.glob("runs/failures/fuzz-*/rounds.json")), 300)
        finally:
            search.send_signal(signal.SIGINT)
        output = search.communicate()[0]
    assert "when a round's keys were read again after 9 later rounds" in output
    (replay,) = printed_replays(output)
    done = call_harness(tmp_path, *replay)
    assert done.returncode == 1, done.stdout + done.stderr


def test_finding_names_its_step(tmp_path):
    options = ("--cluster", "local", "--set", "flaw=rewrites", "--workload", "set", "--op-timeout", "1")
    with started(
        tmp_path, *SEARCH, "--sweep", "off", *options, "--faults", "step", "--jobs", "1", "--time", "20m"
    ) as search:
        try:
            eventually(lambda: list(tmp_path.glob("runs/failures/fuzz-*/plan.json")), 300)
        finally:
            search.send_signal(signal.SIGINT)
        output = search.communicate()[0]
    assert "after n1 had crashed just after truncate.diary" in output
    (folder,) = tmp_path.glob("runs/fuzz/*")
    assert "in production, the out-of-memory killer" in (folder / "report.html").read_text()
    assert "kill n1 just after its truncate" in (folder / "findings/1/report.md").read_text()
    assert (folder / "findings/1/data/n1.tar.gz").is_file()
    assert '<th scope="row">sync.diary</th>' in (folder / "report.html").read_text()
    (command,) = printed_replays(output)
    assert call_harness(tmp_path, *command).returncode == 1


@pytest.mark.parametrize(
    ("around", "meanwhile", "pauses"), [("pause", "again", 2), ("contention", "pause", 1)]
)
def test_faults_meet_a_held_thread(tmp_path, around, meanwhile, pauses):
    situation = f"{around} with step:hold=truncate.diary then {meanwhile}"
    options = ("--cluster", "local", "--set", "flaw=rewrites", "--workload", "set", "--op-timeout", "0.2")
    timing = ("--time-limit", "0.1", "--fault-interval", "0.1", "--seed", "1", "--json")
    done = call_harness(tmp_path, "run", "--system", DIARY, "--situation", situation, *options, *timing)
    faults = {each["checker"]: each for each in part(result_of(done), "faults")["parts"]}
    assert done.returncode == 0, done.stdout
    assert (faults["pause"]["details"]["injected"], faults["step"]["details"]["bit"]) == (pauses, 1)


def test_interrupted_search_continues(tmp_path):
    words = (*SEARCH, "--cluster", "local", "--faults", "none", "--time-limit", "1", "--jobs", "1")
    with started(tmp_path, *words, "--runs", "1000") as search:
        try:
            eventually(lambda: list(tmp_path.glob("runs/fuzz/*/runs/2/nodes/n1.log")))
        finally:
            search.send_signal(signal.SIGINT)
        assert "the same command continues it" in search.communicate()[0]
    assert search.returncode == 255
    assert not list(tmp_path.glob("runs/fuzz/*/runs/*"))
    finished = len(journal(tmp_path))
    done = call_harness(tmp_path, *words, "--runs", str(finished + 1))
    assert "continuing the interrupted search" in done.stdout
    assert [run["trial"]["seed"] for run in journal(tmp_path)] == list(range(1, finished + 2))
    assert not list(tmp_path.glob("runs/fuzz/*/unfinished"))


def test_server_that_never_starts(tmp_path):
    done = call_harness(tmp_path, *SEARCH, "--cluster", "local", "--set", "flaw=one word too many")
    assert done.returncode == 255
    assert "does not start" in done.stderr
    assert "too many values" in done.stderr


def test_workers_of_dask_return_their_failures(tmp_path):
    import distributed  # slow import, which other workers need not make

    options = ("--cluster", "local", "--set", "flaw=panics", "--faults", "none", "--time-limit", "0.1")
    with distributed.LocalCluster(
        n_workers=1, threads_per_worker=2, host="127.0.0.1", dashboard_address=None
    ) as cluster:
        dask = ("--dask", cluster.scheduler_address, "--jobs", "2")
        done = call_harness(tmp_path, *SEARCH, *options, "--min-operations", "30", "--runs", "1", *dask)
    assert "1 run    3 of 3 " in done.stdout, done.stdout + done.stderr
    assert list(tmp_path.glob("runs/fuzz/*/runs/1/nodes/n1.log"))


def test_leader_must_be_named(tmp_path):
    options = ("--cluster", "local", "--situation", "pause:primary", "--time-limit", "0.1", "--runs", "1")
    done = call_harness(
        tmp_path, "fuzz", "--system", "tests.support.diary:Leaderless", "--seed", "1", *options
    )
    assert done.returncode == 3, done.stdout + done.stderr
    assert "`primaries` has never named a leader" in done.stdout


def test_shrink_deletes_needless_moves(tmp_path):
    step = "step:crash-after=truncate.diary"
    options = ("--cluster", "local", "--set", "flaw=rewrites", "--workload", "set", "--op-timeout", "0.2")
    timing = ("--time-limit", "0.1", "--fault-interval", "0.1", "--seed", "1")
    done = call_harness(
        tmp_path, "run", "--system", DIARY, "--situation", f"pause with {step}", *options, *timing
    )
    assert done.returncode == 1, done.stdout
    with started(tmp_path, "shrink", "latest", "--time-limit", "20m") as shrinking:
        first = shrinking.stdout.readline()
        shrinking.send_signal(signal.SIGINT)
    assert f"--situation 'contention with {step}'" in first
