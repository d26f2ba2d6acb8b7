"""The selection of tiers, and the guard against unmarked processes."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import TIME_LIMIT_S

ROOT = Path(__file__).resolve().parents[2]
SAMPLES = """
import pytest
from hypothesis import given, settings, strategies

def test_plain(): pass

@pytest.mark.slow
def test_slow(): pass

@pytest.mark.real
def test_real(): pass

@pytest.mark.needs("sh")
def test_needs(): pass

@pytest.mark.real
@pytest.mark.smoke
def test_smoke(): pass

@pytest.mark.parametrize("seed", range(3))
def test_seeded(seed): pass

@given(strategies.none())
def test_property(value):
    print(f"examples={settings().max_examples}, same={settings().derandomize}")
"""
STARTERS = """
import multiprocessing, os, subprocess, pytest

@pytest.fixture
def process():
    subprocess.run(["true"])

def test_subprocess():
    subprocess.run(["true"])

def test_fixture(process): pass

def test_fork():
    os.waitpid(os.fork() or os._exit(0), 0)

def test_spawn():
    child = multiprocessing.get_context("spawn").Process(target=int)
    child.start()
    child.join()

@pytest.mark.real
def test_marked(process): pass

def test_innocent(): pass
"""
HANGS = """
import threading, pytest

def test_hangs():
    threading.Event().wait()

@pytest.mark.timeout(60)
def test_long(): pass
"""

pytestmark = pytest.mark.real


def run(folder, text, *words):
    """The output of pytest with the project's settings."""
    for name in ("pyproject.toml", "tests/conftest.py"):
        shutil.copy(ROOT / name, folder)
    (folder / "test_it.py").write_text(text)
    options = ("-o", f"pythonpath={ROOT}", "--disable-plugin-autoload", "-p", "trio", "-p", "timeout", "-rA")
    command = (sys.executable, "-m", "pytest", *options, "test_it.py", *words)
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout


def named(outcome, output):
    return set(re.findall(rf"^{outcome} test_it.py::test_(\S+)", output, re.MULTILINE))


def test_fast_and_rest_cover_all(tmp_path):
    fast, rest, nightly = (run(tmp_path, SAMPLES, "--tier", tier) for tier in ("fast", "rest", "nightly"))
    assert named("PASSED", fast) == {"plain", "smoke", "seeded[0]", "seeded[1]", "property"}
    assert named("PASSED", rest) == {"slow", "real", "needs", "seeded[2]", "property"}
    assert named("PASSED", nightly) == named("PASSED", fast + rest)
    assert "examples=10, same=True" in fast
    assert "examples=50, same=True" in rest
    assert "examples=50, same=False" in nightly


def test_every_test_has_time_limit(tmp_path):
    collected = run(tmp_path, HANGS, "--collect-only")
    assert f"timeout: {TIME_LIMIT_S}s" in collected
    assert re.findall(r"<Function test_(\w+)", collected) == ["long", "hangs"]
    output = run(tmp_path, HANGS, "--timeout", "0.1", "-o", "timeout_func_only=true")
    assert (named("FAILED", output), named("PASSED", output)) == ({"hangs"}, {"long"})


def test_unmarked_process_fails_test(tmp_path):
    output = run(tmp_path, STARTERS)
    assert named("FAILED", output) == {"subprocess", "fixture", "fork", "spawn"}
    assert named("PASSED", output) == {"marked", "innocent"}
    assert "needs @pytest.mark.real: ['true']" in output
