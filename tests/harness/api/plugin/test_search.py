"""Searches in pytest, and the commands that accept its runs."""

import re
import sys
from pathlib import Path

import pytest

from tests.harness.api.plugin.test_plugin import OURS
from tests.support.programs import orders

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

TEST = """
import sys
from pathlib import Path
from orders import Shop
from stormcellar import Service

def test_shop(chaos_run, tmp_path):
    bug = Path("bug").read_text()
    service = Service([sys.executable, "orders.py", "{host}", "{port}", "{data}", bug], nodes=1)
    assert chaos_run(service, Shop, faults=["kill"], time_limit=3, rate=10).valid
"""


@pytest.fixture
def project(pytester):
    pytester.makepyfile(orders=Path(orders.__file__).read_text(), test_shop=TEST)
    (pytester.path / "bug").write_text("lossy")
    return pytester


def harness(project, *words):
    return project.run(sys.executable, "-m", "stormcellar.harness", *words)


def test_failure_to_fix(project):
    first = project.runpytest_subprocess(*OURS, "--chaos", "--chaos-sim", "--chaos-seed=1", "--chaos-runs=3")
    first.assert_outcomes(failed=1)
    first.stdout.fnmatch_lines(["*E   AssertionError: order *", "Shrunk from * to 2 operations and 1 fault."])
    (command,) = re.findall(r"^harness (replay \S+)$", first.stdout.str(), re.MULTILINE)
    replayed = harness(project, *command.split())
    assert replayed.ret == 1
    replayed.stdout.fnmatch_lines(["* order * begins", "same history as *"])
    again = project.runpytest_subprocess(*OURS, "--chaos", "--chaos-sim", "-x")
    again.stdout.fnmatch_lines(["this is the failure of an earlier search*"])
    (project.path / "bug").write_text("")
    assert harness(project, *command.split()).ret == 0
    fixed = project.runpytest_subprocess(*OURS, "--chaos", "--chaos-sim", "--chaos-runs=3")
    fixed.assert_outcomes(passed=1)
    fixed.stdout.fnmatch_lines(["*valid: 3 runs (*"])
    assert not list(project.path.glob("runs/failures/*"))


def test_commands_accept_run(project):
    result = project.runpytest_subprocess(*OURS, "--chaos", "--chaos-sim", "--chaos-seed=1")
    result.stdout.fnmatch_lines(["pytest --chaos --chaos-sim --chaos-seed 1 test_shop.py::test_shop"])
    (path,) = map(str, project.path.glob("runs/pytest/test-shop/*"))
    assert harness(project, "analyze", "latest").ret == 1
    assert harness(project, "run", "--plan", path, "--traces").ret == 1
    assert (project.path / "runs/latest/traces.jsonl").stat().st_size
    harness(project, "shrink", path).stdout.fnmatch_lines(
        ["2 operations of *", "*a test repeats it with plan=*"]
    )
    (project.path / "test_shop.py").write_text("def test_shop(): pass")
    harness(project, "replay", path).stderr.fnmatch_lines(["*did not get as far as its run*"])


def test_timeout_spares_later_tests(project):
    project.makepyfile(
        test_shop=TEST.replace(
            "def test_shop", "import pytest\n@pytest.mark.timeout(2)\ndef test_slow"
        ).replace("time_limit=3", "time_limit=999")
        + TEST.replace('["kill"], time_limit=3', "[], time_limit=1, min_operations=10, op_timeout=10")
    )
    result = project.runpytest_subprocess(*OURS, "-p", "timeout", "--chaos")
    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["FAILED test_shop.py::test_slow - Failed: Timeout*"])


def test_foreign_files_are_ignored(pytester):
    (pytester.path / "cloud.plan.json").write_text('{"format_version": "1.2", "planned_values": {}}')
    run = pytester.mkdir("old-run")
    for name in ("plan.json", "history.jsonl"):
        (run / name).touch()
    (run / "test_reproduction.py").write_text("def test_it(): assert False")
    pytester.runpytest_inprocess(*OURS, "--chaos").assert_outcomes()
    pytester.runpytest_inprocess(*OURS, "old-run/test_reproduction.py").assert_outcomes(failed=1)
