"""Threads that are stopped in the middle of their work."""

from zlib import crc32

import pytest

from stormcellar.harness.core.world.world import SECOND
from stormcellar.harness.simulator.protocol.events import Stop
from tests.support.programs.snippets import Machine

pytestmark = pytest.mark.real

MINE, OTHER = (f"00-{digit * 32}-{'1' * 16}-01" for digit in "ab")
WORKER = f"""
import signal, threading, time
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.trace_context import traceparent

def work():
    traceparent.set({MINE!r})
    while wanted.acquire():
        began = time.monotonic()
        for _ in range(20):
            total = len("a") + 1
            time.sleep(0.05)
        print(round(time.monotonic() - began, 3), scheduler.current.is_traced)

wanted = threading.Semaphore(0)
signal.signal(signal.SIGTERM, lambda *_: wanted.release())
threading.Thread(target=work).start()
while True:
    time.sleep(100)
"""
SUM_LINE = 11


@pytest.fixture
def machine(tmp_path):
    with Machine(tmp_path) as machine:
        machine.start(WORKER)
        machine.world.run_until(SECOND)
        yield machine


def work(machine):
    """How long the thread has taken for a second's work, and whether it is still traced."""
    machine.host.processes[""].terminate()
    machine.world.run_until(machine.world.now + 5 * SECOND)
    return machine.output().splitlines()[-1]


@pytest.mark.parametrize("call", [0, 1])
def test_calm_thread_stops_as_ordered(machine, call):
    machine.host.calm_down()
    assert work(machine) == "1.0 False"
    place = str(machine.folder / "snippet.py"), SUM_LINE, call
    machine.host.stop_at(Stop(MINE.replace("1" * 16, "2" * 16), *place, 0.25))
    assert work(machine) == "1.25 False"
    machine.host.stop_at(Stop(OTHER, *place, 0.25))
    assert work(machine) == "1.0 True"
    machine.host.stop_at(Stop("", *place, 0.25))
    machine.host.calm_down()
    assert work(machine) == "1.0 False"


def test_reported_stop_can_be_repeated(machine):
    while not machine.host.stops:
        work(machine)
    _, stop = machine.host.stops[0]
    machine.host.calm_down()
    machine.host.stop_at(stop)
    assert float(work(machine).split()[0]) == pytest.approx(1 + stop.duration_s, abs=0.001)
    assert (stop.traceparent, machine.host.stops[-1][1]) == (MINE, stop)


MIXED = """
import threading, time

def numbers():
    for number in range(3):
        yield abs(number) + 1

def work(sums):
    for key in range(60):
        with threading.Lock():
            sums[key] = sums.get(key, 0) + sum(numbers())
        try:
            int("no number")
        except ValueError:
            time.sleep(0.03)

for _ in range(3):
    threading.Thread(target=work, args=[{}]).start()
"""


def test_all_versions_stop_alike(tmp_path):
    """Python 3.11 has a trace function, and later versions have monitoring."""
    with Machine(tmp_path) as machine:
        assert machine.run(MIXED) == ""
        stops = [(at, stop.line, stop.call) for at, stop in machine.host.stops]
    assert {call for _, _, call in stops} == {0, 1, 2, 3}
    assert (len(stops), crc32(repr(stops).encode())) == (90, 964404696)
