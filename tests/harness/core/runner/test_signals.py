"""Signals: the first is a stop request, the second ends the process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest

from stormcellar.harness.core.runner.signals import SIGNALS, StopRequest

TWICE = """
import os, signal
from stormcellar.harness.core.runner.signals import StopRequest

with StopRequest(lambda: print("at once", flush=True)) as stop:
    os.kill(os.getpid(), signal.{0})
    print(stop.requested, flush=True)
    os.kill(os.getpid(), signal.{0})
    print("still here", flush=True)
"""


@pytest.mark.parametrize("number", SIGNALS)
def test_first_signal_sets_request(number: signal.Signals) -> None:
    before = signal.getsignal(number)
    with StopRequest() as stop:
        assert not stop.requested
        os.kill(os.getpid(), number)
        assert stop.requested
    assert signal.getsignal(number) is before


def test_first_signal_after_internal_stop() -> None:
    with StopRequest() as stop:
        stop.requested = True
        os.kill(os.getpid(), signal.SIGINT)
        assert stop.requested


@pytest.mark.real
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_second_signal_ends_process(number: signal.Signals) -> None:
    script = TWICE.format(number.name)
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (-number, "True\nat once\n")


@pytest.mark.real
def test_sighup_may_arrive_twice() -> None:
    script = TWICE.format("SIGHUP")
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "True\nstill here\n")


def test_nohup_is_respected() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with StopRequest() as stop:
            os.kill(os.getpid(), signal.SIGHUP)
            assert not stop.requested
    finally:
        signal.signal(signal.SIGHUP, before)


@pytest.mark.real
def test_no_output_after_sighup() -> None:
    script = "import os\nfrom stormcellar.harness.core.runner.signals import StopRequest\n"
    script += "with StopRequest() as stop:\n"
    script += (
        " print('begun', flush=True)\n while not stop.requested: pass\n print('nobody reads', flush=True)\n"
    )
    script += " os._exit(7)"
    ours, its = os.openpty()
    process = subprocess.Popen([sys.executable, "-c", script], stdout=its, stderr=its, start_new_session=True)
    os.close(its)
    try:
        with open(ours, "rb") as terminal:
            assert terminal.readline() == b"begun\r\n"
        process.send_signal(signal.SIGHUP)
        assert process.wait(10) == 7
    finally:
        process.kill()
