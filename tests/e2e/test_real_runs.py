"""`harness run --cluster local`: real processes, signals, and failures."""

from __future__ import annotations

import json
import os
import resource
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.checkers.formats import read_history
from stormcellar.workloads.register import RegisterWorkload
from tests.support.command import (
    Running,
    alive,
    call_harness,
    doubts,
    environment,
    eventually,
    long_enough,
    part,
    result_of,
)

pytestmark = pytest.mark.real

LOCAL = ("--cluster", "local", "--fault-interval", "3")
THREE = ("--nodes", "3")
ENDLESS = ("--nodes", "2", "--faults", "none", "--time-limit", "600", "--concurrency", "2")
"""With few clients: a disk that others make stand still for a second keeps each from one operation, and more
than one in twenty would be a violation."""


def test_real_nodes_survive_every_fault(tmp_path: Path) -> None:
    words = ("run", *LOCAL, *THREE, "--rate", "50", "--seed", "1", "--json", "--time-limit")
    result = long_enough(lambda seconds: result_of(call_harness(tmp_path, *words, seconds)), 8)
    assert doubts(result) == {}, result
    assert {entry["fault"] for entry in result["faults"] if entry["observed"]} == {
        "partition",
        "kill",
        "pause",
    }


def test_level_one_with_real_partitions(tmp_path: Path) -> None:
    words = ("--level", "one", "--faults", "partition:halves", "--time-limit", "30", "--stop-on-violation")
    done = call_harness(tmp_path, "run", *LOCAL, *words, "--seed", "1", "--json")
    assert done.returncode == 1, done.stderr
    verdict = part(result_of(done), "linearizable")
    assert verdict["status"] == "invalid"
    assert all(told["node"] for told in verdict["details"]["operations"])
    assert verdict["details"]["operations"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_stopped_run_is_analyzed(tmp_path: Path, number: signal.Signals) -> None:
    with Running(tmp_path, *LOCAL, *ENDLESS) as running:
        running.succeeded(read=10, write=10, cas=1)
        nodes = running.nodes()
        assert len(nodes) == 2
        running.send(number)
        _, output = running.ended()
    result = json.loads((tmp_path / "runs/latest/results.json").read_text())
    assert doubts(result) == {}, output
    assert 0 < result["interrupted_s"] < 600
    assert not any(alive(pid) for pid in nodes.values())


def test_killed_run_can_be_analyzed(tmp_path: Path) -> None:
    with Running(tmp_path, *LOCAL, *ENDLESS) as running:
        running.succeeded(read=11, write=10, cas=1)
        nodes = running.nodes()
        os.kill(nodes["n1"], signal.SIGSTOP)
        running.send(signal.SIGKILL)
        running.ended()
        eventually(lambda: not any(alive(pid) for pid in nodes.values()))
    result = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))
    history = tmp_path / "runs/latest/history.jsonl"  # by chance, it may end with a read of each key
    unread = RegisterWorkload("linearizable").unread(read_history(history, allow_torn_tail=True))
    assert doubts(result) == ({} if unread is None else {"unread": "unknown"}), result
    assert part(result, "stats")["details"]["operations"]["read"]["ok"] > 10
    assert 0 < result["interrupted_s"] < 600


@pytest.mark.slow
def test_run_with_hanging_node(tmp_path: Path) -> None:
    until = ("--time-limit", "1", "--min-operations", "600", "--recovery-limit", "2")
    with Running(tmp_path, *LOCAL, *THREE, "--rate", "100", "--faults", "none", *until, "--json") as running:
        running.recorded(100)
        nodes = running.nodes()
        os.kill(nodes["n3"], signal.SIGSTOP)
        _, output = running.ended()
    result = json.loads(output)
    assert part(result, "linearizable")["status"] == "valid"
    operations = part(result, "stats")["details"]["operations"]
    assert operations["write"]["info"] + operations["cas"]["info"] > 0
    assert not any(alive(pid) for pid in nodes.values())


def test_run_with_node_that_dies(tmp_path: Path) -> None:
    with Running(tmp_path, *LOCAL, *ENDLESS) as running:
        running.recorded(100)
        nodes = running.nodes()
        os.kill(nodes["n2"], signal.SIGKILL)
        code, output = running.ended()
    assert code == 255, output
    assert "F A I L E D    node n2 was ended by SIGKILL" in output
    assert not any(alive(pid) for pid in nodes.values())
    again = call_harness(tmp_path, "analyze", "latest", "--json")
    assert (again.returncode, result_of(again)["status"]) == (255, "failed"), (
        "to judge again does not mend it"
    )


STARTS_ONCE = """
from stormcellar.systems.store import Store


class StartsOnce(Store):
    def commands(self, node, nodes):
        once = ("sh", "-c", 'mkdir "$0" && exec "$@"', f"{node.home}/started")
        return {name: (*once, *words) for name, words in super().commands(node, nodes).items()}
"""


def test_run_with_node_that_cannot_restart(tmp_path: Path) -> None:
    """The node itself refuses its second start. Breaking it from outside would race with that start."""
    (tmp_path / "fragile.py").write_text(STARTS_ONCE)
    words = "--cluster local --nodes 3 --rate 50 --faults kill:n1 --fault-interval 1 --time-limit 3"
    with Running(
        tmp_path, *words.split(), "--recovery-limit", "2", "--system", "fragile:StartsOnce"
    ) as running:
        code, output = running.ended()
    assert code == 1, output
    results = json.loads((tmp_path / "runs/latest/results.json").read_text())
    assert part(results, "recovery")["status"] == "invalid"
    assert list(results["stayed_down"]) == ["n1"]


def test_run_with_full_disk(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "harness", "run", *LOCAL, *ENDLESS],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=240,
        env=environment(),
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (30_000, 30_000)),
        check=False,
    )
    assert done.returncode == 255, done.stdout + done.stderr
    assert "File too large" in done.stderr
    assert "F A I L E D" in done.stdout
    assert "Traceback" not in done.stderr


def test_run_in_unwritable_directory(tmp_path: Path) -> None:
    (tmp_path / "runs").write_text("a file where the folder should be")
    done = call_harness(tmp_path, "run", *LOCAL)
    assert done.returncode == 255
    assert "runs" in done.stderr
    assert len(done.stderr.splitlines()) == 1
