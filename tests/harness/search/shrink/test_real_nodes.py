"""The shrunk run of a real server must also fail on a machine where that server starts slowly."""

import json
import sys

import pytest

from stormcellar import Database
from stormcellar.harness.core.interleaving.turns import split_turns
from tests.support.command import call_harness, result_of
from tests.support.ledger import LedgerClient

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

SERVER = """
import json, os, socket, sys, time
host, port, slow_file = sys.argv[1:]
if os.path.exists(slow_file):
    time.sleep(2)
sets = {}
with socket.create_server((host, int(port))) as door:
    while True:
        peer, _ = door.accept()
        with peer:
            key, _, element = peer.recv(1000).decode().partition(" ")
            if element:
                sets.setdefault(key, []).append(int(element))
            if key:
                peer.sendall(json.dumps(sets.get(key, [])).encode() + b"\\n")
"""
SYSTEM = f"{__name__}:Forgetful"
SCHEDULE = [
    {"time": 0, "process": 0, "f": "add", "key": "set/s1", "value": 1},
    {"time": 500_000_000, "process": "nemesis", "f": "kill", "value": {"nodes": ["n1"], "target": "one"}},
    {"time": 600_000_000, "process": "nemesis", "f": "start", "value": {"nodes": ["n1"], "target": "all"}},
    {"time": 700_000_000, "process": 0, "f": "read", "key": "set/s1"},
]
TURNS = [
    {"turn": moment, "operation": number, "wait_ns": 10**12}
    for number in range(len(SCHEDULE))
    for moment in ("start", "end")
]


class Forgetful(Database):
    """It keeps its sets in memory only, and needs two seconds to start while the `slow_file` exists."""

    client, port = LedgerClient, 7421
    run = {"nodes": 1, "cluster": "local", "workload": "set", "concurrency": 2}  # noqa: RUF012

    def __init__(self, slow_file=""):
        self.slow_file = slow_file

    def commands(self, node, nodes):
        return {"server": [sys.executable, "-IS", "-c", SERVER, node.listen, str(node.port), self.slow_file]}


def run(folder, *options):
    system = ("--system", SYSTEM, "--set", f"slow_file={folder / 'slow'}")
    return call_harness(folder, "run", *system, "--seed", "1", "--json", *options)


def write_schedule(folder, lines):
    (folder / "schedule.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    return "--faults", "kill", "--schedule", str(folder / "schedule.jsonl")


@pytest.mark.slow
def test_shrunk_run_awaits_slow_restart(tmp_path):
    assert result_of(run(tmp_path, "--situation", "kill", "--time-limit", "0.5"))["status"] == "invalid"
    shrunk = call_harness(tmp_path, "shrink", "latest", "--tries", "1", "--time-limit", "20m")
    assert shrunk.returncode == 0, shrunk.stdout + shrunk.stderr
    _, turns = split_turns((tmp_path / "runs/latest/schedule.jsonl").read_bytes())
    assert turns
    (tmp_path / "slow").touch()
    replayed = call_harness(tmp_path, "replay", "latest")
    assert replayed.returncode == 1, replayed.stdout + replayed.stderr


@pytest.mark.slow
def test_turns_order_whole_operations(tmp_path):
    (tmp_path / "slow").touch()
    assert result_of(run(tmp_path, *write_schedule(tmp_path, [*SCHEDULE, *TURNS])))["status"] == "invalid"


@pytest.mark.parametrize("edited", [[SCHEDULE[0], *SCHEDULE], SCHEDULE[1:]], ids=["longer", "shorter"])
def test_turns_of_other_lines_are_refused(tmp_path, edited):
    """After an edit, the turns would silently order other operations than they did before."""
    done = run(tmp_path, *write_schedule(tmp_path, [*edited, *TURNS]))
    assert done.returncode == 254
    assert "delete the turns" in " ".join((done.stdout + done.stderr).split())


def test_turn_of_step_is_refused(tmp_path):
    turn = {"turn": "request", "operation": 0, "step": {"sender": "n1", "receiver": "n1", "shape": "SELECT"}}
    done = run(tmp_path, *write_schedule(tmp_path, [*SCHEDULE, turn]))
    assert done.returncode == 254
    assert "orders single statements" in done.stdout + done.stderr
