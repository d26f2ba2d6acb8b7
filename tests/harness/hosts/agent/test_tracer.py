"""Which processes a tracer can attach to. `faults/test_disk_full.py` has the slow disks themselves."""

import os

import pytest

from stormcellar.harness.hosts.agent.tracer import tracer_of

pytestmark = pytest.mark.needs("linux")
NO_PROCESS = 2**22 + 1


def test_process_outlives_its_thread(monkeypatch):
    """A server with a thread for each connection would otherwise escape its stall now and then."""
    tracer, threads = tracer_of(os.getpid()), os.listdir("/proc/self/task")
    monkeypatch.setattr(os, "listdir", lambda _: [str(NO_PROCESS), *threads])
    assert tracer_of(os.getpid()) == tracer is not None
    assert tracer_of(NO_PROCESS) is None
