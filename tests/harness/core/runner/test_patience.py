"""A pause for real jobs does not count the time in which they need a processor."""

import subprocess
import sys

import pytest

from stormcellar.harness.core.runner import patience


@pytest.mark.real
@pytest.mark.needs("linux")
def test_busy_child_stretches_the_pause(monkeypatch):
    slept = []
    with subprocess.Popen(
        [sys.executable, "-c", "print(flush=True)\nwhile True: pass"], stdout=subprocess.PIPE
    ) as child:
        try:
            child.stdout.readline()
            with monkeypatch.context() as patch:
                patch.setattr(patience.time, "sleep", slept.append)
                patience.sleep_patiently(1.0)
        finally:
            child.kill()
    assert sum(slept) == pytest.approx(patience.STRETCH_MAX)
