"""What the simulator does to a program with child processes. test_like_linux.py has what the program sees."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.world.world import SECOND
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux.proc import running_processes
from stormcellar.harness.simulator.programs import fork_server
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

FAMILY = """import os, subprocess, sys, time
if len(sys.argv) == 1:
    subprocess.Popen([sys.executable, __file__, "spawned"])
    os.fork() or os.setsid() or os.fork()
print("real", os.readlink("/proc/self"))
while True:
    print("tick", os.getpid())
    time.sleep(0.3)
"""


def words_after(word, text):
    return [int(line.split()[1]) for line in text.splitlines() if line.startswith(word)]


def during(machine, seconds):
    before = len(machine.output())
    machine.world.run_until(machine.world.now + seconds * SECOND)
    return machine.output()[before:]


def test_pause_reaches_all_children(machine):
    machine.start(FAMILY)
    during(machine, 1)
    machine.host.pause()
    assert during(machine, 2) == ""
    machine.host.resume()
    assert set(words_after("tick", during(machine, 1))) == {101, 102, 103, 104}


@pytest.mark.parametrize(
    "end", [lambda machine: machine.host.kill(), Machine.lose_power], ids=["kill", "power"]
)
def test_crash_reaches_all_children(machine, end):
    machine.start(FAMILY)
    pids = words_after("real", during(machine, 1))
    end(machine)
    assert len(pids) == 4
    assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]


def test_power_keeps_synced_files_of_child(machine):
    code = """import os
if not os.fork():
    for name in ("synced", "written"):
        os.write(file := os.open(name, os.O_CREAT | os.O_WRONLY), b"data")
        name == "synced" and os.fsync(file)
else:
    os.wait()
"""
    machine.run(code)
    machine.lose_power()
    assert {file.name: file.read_text() for file in machine.home.iterdir()} == {"synced": "data"}


def test_seed_chooses_among_processes(tmp_path):
    code = """import os, random
reader, writer = os.pipe()
for _ in range(3):
    if not os.fork():
        while True:
            print(os.getpid(), os.read(reader, 1), random.random())
for number in range(9):
    os.write(writer, bytes([number]))
    __import__("time").sleep(0.01)
"""
    outputs = []
    for number, seed in enumerate((1, 1, 2)):
        (folder := tmp_path / str(number)).mkdir()
        with Machine(folder, seed) as machine:
            outputs.append(machine.run(code))
    readers = [[line.split()[0] for line in output.splitlines()] for output in outputs]
    assert outputs[0] == outputs[1]
    assert readers[0] != readers[2]
    assert len(readers[0]) == 9


def test_killed_harness_leaves_nothing(tmp_path):
    """One of the children computes, and so cannot notice that the harness has gone."""
    spinning = FAMILY.replace(
        "time.sleep(0.3)", "time.sleep(1)\n    while os.getpid() == 104: os.write(2, b'')"
    )
    spinning = spinning.replace(
        "    while os.getpid()", "    print('awake', os.getpid())\n    while os.getpid()"
    )
    code = f"from tests.support.programs.snippets import *; output_of({spinning!r}, Path({str(tmp_path)!r}))"
    log = tmp_path / "log"
    with subprocess.Popen([sys.executable, "-c", code], cwd=Path(__file__).parents[4]) as harness:
        try:
            assert wait_until(lambda: log.exists() and "awake 104" in log.read_text(), 60, 0.02)
        finally:
            os.kill(harness.pid, signal.SIGKILL)
    pids = set(words_after("real", log.read_text()))
    assert len(pids) == 4
    assert wait_until(lambda: not pids & running_processes().keys(), 60, 0.02)


def test_processors_are_not_the_machines(machine):
    code = "import os; print(os.cpu_count(), len(os.sched_getaffinity(0)), max(os.getloadavg()))"
    assert machine.run(code) == "2 2 0.0\n"


def test_stuck_child_is_named(machine, monkeypatch):
    """Also if it catches SIGABRT, as the workers of gunicorn do."""
    monkeypatch.setattr(fork_server, "STUCK_S", 2)
    code = """import os, signal
signal.signal(signal.SIGABRT, signal.SIG_IGN)
os.fork() and os.wait()
while True: pass
"""
    with pytest.raises(ClusterError, match=r"snippet.py., line 4"):
        machine.run(code)
