"""Commands that only read a run directory import nothing that its plan names (docs/store/security.md)."""

from __future__ import annotations

import json
import sys

import pytest

from stormcellar.harness.commands.demos.quorum import DEMO
from tests.support.command import call_harness


@pytest.mark.parametrize("demo", ["", "quorum"])
def test_reading_a_run_imports_nothing(demo, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "their_module.py").write_text("open('imported', 'w').close()")
    words = ("run", "--nodes", "3", "--time-limit", "0.2", "--faults", "none", "--seed", "1", "--json")
    assert call_harness(tmp_path, *words).returncode == 0
    file = tmp_path / "runs/latest/plan.json"
    changes = {"system": "their_module:Any", "demo": demo and f"{demo}/{DEMO.parts[0].name}"}
    file.write_text(json.dumps(json.loads(file.read_text()) | changes))

    analyzed = call_harness(tmp_path, "analyze", "latest", "--json")
    assert json.loads(analyzed.stdout)["verdict"]["parts"], analyzed.stderr
    assert call_harness(tmp_path, "compare", "latest", "latest").returncode == 0
    assert not (tmp_path / "imported").exists()
