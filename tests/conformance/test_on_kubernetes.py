"""One scenario for each capability on real pods, or all of them in the nightly tier."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.conformance.on_kubernetes import install
from tests.conformance.playing import REAL_LIMIT_S
from tests.support import tiers
from tests.support.kubernetes import NEEDS, Lab, allow_helpers


@NEEDS
@pytest.mark.real
def test_scenarios_on_kubernetes(kubernetes_lab: Lab, tmp_path: Path) -> None:
    store = install(kubernetes_lab)
    (tmp_path / "nodes").mkdir()
    which = "all" if tiers.current is tiers.Tier.NIGHTLY else "few"
    words = [str(tmp_path), which, store.namespace, allow_helpers(kubernetes_lab)]
    argv = kubernetes_lab.in_hub(sys.executable, "-m", "tests.conformance.on_kubernetes", *words)
    try:
        done = subprocess.run(argv, cwd=Path(__file__).parents[2], capture_output=True, timeout=REAL_LIMIT_S)
    finally:
        store.remove()
    assert (done.stdout.decode().strip(), done.returncode) == ("", 0), done.stderr.decode()
