"""Long runs from their start to their verdict, and the commands that read them."""

from __future__ import annotations

import json
import os
import shlex
import signal
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

import stormcellar
from stormcellar.checkers.formats import read_history
from stormcellar.harness.core.records.rounds import read_records
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.long_run import play
from stormcellar.workloads.queue import QueueWorkload
from stormcellar.workloads.set import SetFullWorkload
from tests.harness.one_run.long_run import hoard
from tests.support.command import Running, call_harness, eventually, part, result_of

pytestmark = pytest.mark.real

SYSTEM = f"{hoard.__name__}:Hoard"
HOARD = ("--system", SYSTEM, "--cluster", "local", "--nodes", "1", "--op-timeout", "20", "--seed", "1")
BY_COUNT = ("--faults", "none", "--rate", "2000", "--time-limit", "0.001", "--min-operations", "600")
"""Four rounds, however busy the machine is."""
ENDLESS = ("--workload", "set-full", "--time-limit", "600", "--round-time", "0.4", "--rate", "500")


@pytest.fixture(autouse=True)
def small_rounds(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(SetFullWorkload, "operations_per_round", 150)
    monkeypatch.setattr(QueueWorkload, "operations_per_round", 150)
    monkeypatch.setattr(
        "stormcellar.harness.commands.run._write_finding", lambda folder, *_: str(folder.path)
    )
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[4]))
    yield
    hoard.HELD.clear()
    hoard.FLAW.update(in_round=0, of_round=0)


def run(folder: Path, *words: str) -> dict[str, Any]:
    return result_of(call_harness(folder, "run", *HOARD, *words, "--json"))


def statuses(result: dict[str, Any]) -> list[tuple[int, int, str]]:
    return [(record["number"], record["after"], record["status"]) for record in result["rounds"]]


@pytest.mark.parametrize("workload", ["set-full", "queue"])
def test_correct_system_passes_every_round(tmp_path: Path, workload: str) -> None:
    result, latest = run(tmp_path, "--workload", workload, *BY_COUNT), tmp_path / "runs/latest"
    assert result["status"] == "valid", result["summary"]
    rounds = [(number, 0, "valid") for number in (1, 2, 3, 4)]
    at_end = [(number, 4, "valid") for number in (1, 2, 3)]
    assert sorted(statuses(result)) == sorted([*rounds, (1, 2, "valid"), (2, 3, "valid"), *at_end])
    history = read_history(latest / "history.jsonl")
    assert [op.index for op in history] == list(range(len(history)))
    assert {hoard.round_of(op.key) for op in history if op.key} == {1, 2, 3, 4}
    of_last_round = [op for op in history if op.key and hoard.round_of(op.key) == 4]
    assert len(of_last_round) == sum(
        bool(op.key) for op in read_history(latest / "rounds/0004/history.jsonl")
    )
    assert result["digest"] == sha256((latest / "history.jsonl").read_bytes()).hexdigest()
    assert json.loads((latest / "results.json").read_text()) == result
    again = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))
    assert (again["verdict"], again["rounds"]) == (result["verdict"], result["rounds"])
    checked = call_harness(tmp_path, "check", "latest")
    assert (checked.returncode, checked.stdout.count("valid ")) == (0, 7)
    compared = result_of(call_harness(tmp_path, "compare", "latest", "latest", "--json"))
    assert compared["parting"] is None
    assert compared["a"]["operations"]["all"]["total"] == sum(op.type == "invoke" for op in history)


def test_loss_stops_run_after_its_round(tmp_path: Path) -> None:
    hoard.FLAW.update(in_round=2, of_round=2)
    result = run(tmp_path, "--workload", "set-full", *BY_COUNT, "--stop-on-violation", "--junit", "out.xml")
    assert statuses(result) == [(1, 0, "valid"), (2, 0, "invalid")]
    assert (result["status"], part(result, "set-full")["details"]["round"]) == ("invalid", 2)
    assert 'href="rounds/0002/report.html"' in (tmp_path / "runs/latest/report.html").read_text()
    assert "in round 2" in (tmp_path / "out.xml").read_text()
    hoard.HELD.clear()
    replayed = call_harness(tmp_path, "replay", result["run_dir"])
    assert (replayed.returncode, "rounds/0002" in replayed.stdout) == (1, True)


def test_violation_is_reported_while_run_continues(tmp_path: Path) -> None:
    hoard.FLAW.update(in_round=2, of_round=2)
    done = call_harness(tmp_path, "run", *HOARD, "--workload", "set-full", *BY_COUNT)
    assert done.returncode == 1
    assert done.stdout.index("round 2 is invalid") < done.stdout.index("round 3 is valid")


def test_accepted_late_loss_is_reported(tmp_path: Path) -> None:
    hoard.FLAW.update(in_round=2, of_round=1)
    result = run(tmp_path, "--workload", "set-full", *BY_COUNT, "--accept", "lost")
    assert (result["status"], part(result, "set-full")["details"]["round_dir"]) == (
        "valid",
        "rounds/0001-after-0002",
    )
    assert (tmp_path / "runs/latest/rounds/0001-after-0002/history.jsonl").exists()


@pytest.mark.parametrize("folder", ["0001", "0003-after-0004"])
def test_crash_between_rounds_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str
) -> None:
    conclude, pid_file = play._LongRun._conclude, tmp_path / "pid"
    plain = hoard.Hoard.commands

    def commands(self, node, nodes):
        return {
            "server": shlex.join(
                ["sh", "-c", f"echo $$ > {pid_file}; exec {plain(self, node, nodes)['server']}"]
            )
        }

    def conclude_and_crash(self, reading, *rest):
        conclude(self, reading, *rest)
        if reading.folder == f"rounds/{folder}":
            os.kill(int(pid_file.read_text()), signal.SIGABRT)
            eventually(lambda: self.kept.complete(self._new_crashes))

    monkeypatch.setattr(hoard.Hoard, "commands", commands)
    monkeypatch.setattr(play._LongRun, "_conclude", conclude_and_crash)
    result = run(tmp_path, "--workload", "set-full", *BY_COUNT)
    assert (result["status"], "SIGABRT" in part(result, "crashes")["summary"]) == ("invalid", True)
    assert (4, 0, "valid") in statuses(result)


def test_outage_limit_needs_one_history(tmp_path: Path) -> None:
    done = call_harness(tmp_path, "run", *HOARD, *ENDLESS, "--outage-limit", "2")
    assert (done.returncode, "between two rounds" in done.stderr) == (254, True)


def test_last_round_erases_old_keys(tmp_path: Path) -> None:
    hoard.FLAW.update(in_round=4, of_round=2)
    result = run(tmp_path, "--workload", "set-full", *BY_COUNT)
    assert [each for each in statuses(result) if each[2] != "valid"] == [(2, 4, "invalid")]
    assert result["status"] == "invalid"


def test_late_loss_names_later_faults(tmp_path: Path) -> None:
    hoard.FLAW.update(in_round=2, of_round=1)
    result = run(tmp_path, *ENDLESS, "--faults", "kill", "--min-ok", "0", "--stop-on-violation")
    assert statuses(result)[-1] == (1, 2, "invalid")
    first, second, reading = result["rounds"]
    since = [fault for fault in result["faults"] if fault["intended_s"] > first["until_s"]]
    assert since
    assert "the faults since then were kill" in part(result, "set-full")["summary"]
    history = read_history(tmp_path / result["run_dir"] / reading["folder"] / "history.jsonl")
    assert sum(op.f == "kill" for op in history) == 2 * len(result["faults"])
    assert second["began_s"] >= first["until_s"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_signal_keeps_finished_rounds(tmp_path: Path, number: signal.Signals) -> None:
    latest = RunDir(tmp_path / "runs/latest")
    with Running(tmp_path, *HOARD, *ENDLESS, "--faults", "none", "--min-ok", "0") as running:
        eventually(lambda: len(read_records(latest)) >= 4 or running.process.poll() is not None)
        running.send(number)
        code, output = running.ended()
    result = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))
    assert statuses(result)[:2] == [(1, 0, "valid"), (2, 0, "valid")], output
    assert result["interrupted_s"] is not None
    if number == signal.SIGINT:
        assert (code, result["status"], part(result, "rounds")["details"]["unread"]) == (0, "valid", []), (
            output
        )
    else:
        assert result["status"] == "unknown"


def test_full_disk_keeps_finished_rounds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    new_folder = play._LongRun._new_folder

    def filling(self: Any, reading: Any, plan: Any) -> RunDir:
        folder = new_folder(self, reading, plan)
        if reading == (3, 0):
            folder.history.symlink_to("/dev/full")
        return folder

    monkeypatch.setattr(play._LongRun, "_new_folder", filling)
    hoard.FLAW.update(in_round=2, of_round=2)
    result = run(tmp_path, "--workload", "set-full", *BY_COUNT)
    assert (result["status"], result["verdict"]["status"]) == ("failed", "invalid")
    assert "No space left" in result["failures"][0]
    assert statuses(result)[:2] == [(1, 0, "valid"), (2, 0, "invalid")]


def test_function_plays_rounds_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    hoard.FLAW.update(in_round=4, of_round=1)
    options: dict[str, Any] = {"faults": [], "rate": 2000, "time_limit": 0.001, "min_operations": 600}
    result = stormcellar.run(SYSTEM, workload="set-full", cluster="local", nodes=1, op_timeout=20, **options)
    assert result.status == "invalid"
    assert "round 1 after round 4" in result.text
    assert result.counts("add")["ok"] == sum(op.f == "add" for op in result.history) / 2
    assert result.history[-1].index == len(result.history) - 1
