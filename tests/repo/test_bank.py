"""The bank of examples/, which the benchmark `services` searches."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

EXAMPLE = (Path(__file__).resolve().parents[2] / "examples/bank/test_bank.py").read_text()


def fixed() -> str:
    """The example with its balance read after the `await`."""
    read = "    balance = balances.get(account, 0)\n"
    assert read in EXAMPLE
    return EXAMPLE.replace(read, "").replace("= balance + amount", "= balances.get(account, 0) + amount")


@pytest.mark.real
def test_bank_fails_until_fixed(tmp_path: Path) -> None:
    for module, text in (("test_bank", EXAMPLE), ("test_fixed", fixed())):
        assert 'faults=["pause"])' in text
        text = text.replace('faults=["pause"])', 'faults=["pause"], time_limit_s=1.5, shrink=False)')
        (tmp_path / f"{module}.py").write_text(text.replace("test_bank:", f"{module}:"))
    options = ("--chaos", "--chaos-sim", "--chaos-seed=1", "--chaos-runs=4", "-p", "no:cacheprovider", "-rA")
    command = (sys.executable, "-m", "pytest", *options)
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    outcomes = re.findall(r"^(PASSED|FAILED|ERROR) (\w+)", done.stdout, re.MULTILINE)
    assert sorted(outcomes) == [("FAILED", "test_bank"), ("PASSED", "test_fixed")], done.stdout
    assert done.returncode == 1
