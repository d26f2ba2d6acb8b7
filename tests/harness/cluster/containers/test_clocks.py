"""A clock fault counts only if a service has read a wrong time."""

import subprocess
import sys
import time

import pytest

from stormcellar.harness.cluster.containers import clocks
from stormcellar.harness.hosts.agent.faults.process_clock import build_library

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]


@pytest.mark.parametrize("is_read", [False, True])
async def test_reset_reports_late_readings(tmp_path, monkeypatch, is_read):
    monkeypatch.setattr(clocks, "ASK_S", 0)
    faults = clocks.ClockFaults(tmp_path / "clocks", lambda: {"n1": "up"})
    faults.install({"services": {"db": {}}}, {"n1": ["db"]})
    assert not (await faults.bump({"n1": 5000})).took_effect
    if is_read:
        (tmp_path / "clocks" / "n1.asked").write_bytes(time.monotonic_ns().to_bytes(8, sys.byteorder))
    evidence = await faults.reset()
    assert (evidence.took_effect, bool(evidence.remedy)) == (is_read, not is_read)


def test_library_needs_no_version_of_glibc(tmp_path):
    symbols = subprocess.run(
        ["nm", "--dynamic", build_library(tmp_path)], capture_output=True, text=True
    ).stdout
    assert "dlsym" in symbols
    assert "@" not in symbols
