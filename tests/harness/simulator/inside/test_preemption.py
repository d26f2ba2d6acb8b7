"""Threads that are stopped in the middle of their work."""

import pytest

from stormcellar.harness.simulator.world.world import MS, SECOND
from tests.support.programs.snippets import Machine

pytestmark = pytest.mark.real

WORKER = """
import signal, sys, threading, time
from stormcellar.trace_context import traceparent

def work():
    traceparent.set("mine")
    while True:
        wanted.acquire()
        began = time.monotonic()
        for _ in range(20):
            first = 1
            second = 2
            time.sleep(0.05)
        print(round(time.monotonic() - began, 3), sys.gettrace() is not None)

wanted = threading.Semaphore(0)
signal.signal(signal.SIGTERM, lambda *_: wanted.release())
threading.Thread(target=work).start()
while True:
    time.sleep(100)
"""


def lines_after(machine, *seeds):
    """Lets the thread work once after each seed, at times that have no common rhythm."""
    process = machine.start(WORKER)
    for seed in seeds:
        machine.world.run_until(machine.world.now + 1017 * MS)
        machine.host.reseed(seed)
        machine.world.run_until(machine.world.now + 10 * MS)
        process.terminate()
        machine.world.run_until(machine.world.now + 4 * SECOND)
    return machine.output().splitlines()


def test_new_seed_repeats_its_stops(tmp_path):
    with Machine(tmp_path) as machine:
        lines = lines_after(machine, 0, *range(1, 6), 0, *range(1, 6))
    assert lines[0] == "1.0 False"
    assert lines[:6] == lines[6:]
    assert len(set(lines[1:6])) > 1
