"""The fixture never passes over a result, an option or a kept failure."""

import json
from types import SimpleNamespace

import pytest

from stormcellar.harness.api.plugin.fixtures import MakeRun
from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

GATE = """
from stormcellar import Scenario, invariant, operation

SHORT = {"faults": [], "time_limit": 0.3, "rate": 50}

class Gate(Scenario):
    passed = 0

    @operation
    def enter(self):
        self.passed += 1

class NarrowGate(Gate):
    @invariant
    def at_most_two(self):
        assert self.passed <= 2
"""


def outcomes(pytester, *options, **bodies):
    tests = "".join(f"\ndef test_{name}(chaos_run):\n    {body}\n" for name, body in bodies.items())
    pytester.makepyfile(test_gate=GATE + tests)
    result = pytester.runpytest_subprocess(*OURS, "-rA", *options)
    lines = [line.split() for line in result.outlines if line.startswith(("PASSED", "FAILED"))]
    return {words[1].rpartition("test_")[2]: words[0] for words in lines}, result.stdout.str()


def test_ignored_result_fails(pytester):
    broken = "chaos_run(NarrowGate, **SHORT)"
    failing = {"bare": broken, "truth": f"assert {broken}", "printed": f"print({broken}.summary, {broken})"}
    passing = {
        "valid": "chaos_run(Gate, **SHORT)",
        "negated": f"assert not {broken}",
        "status": f"assert {broken}.status == 'invalid'",
        "cause": f"assert {broken}.cause.kinds == ('at_most_two',)",
    }
    found, _ = outcomes(pytester, "--chaos-sim", "--chaos-seed=1", **failing, **passing)
    assert found == dict.fromkeys(failing, "FAILED") | dict.fromkeys(passing, "PASSED")
    assert list(pytester.path.glob("runs/pytest/test-bare/*/report.html"))


def test_unused_limits_are_named(pytester):
    _, output = outcomes(pytester, "--chaos", "--chaos-runs=500", real="chaos_run(Gate, **SHORT, jobs=1)")
    assert "--chaos-runs and jobs were not used" in output


def test_own_seed_leaves_time_unused(pytester):
    config = pytester.parseconfigure(*OURS, "--chaos-sim", "--chaos-time=1m")
    chaos_run = MakeRun(SimpleNamespace(config=config, nodeid="test_own"))
    simulated = SimpleNamespace(options={"cluster": "sim"})
    _, [note] = chaos_run._with_defaults(simulated, {"seed": 1}, is_only_aimed=False)
    assert "--chaos-time was not used" in note


def test_limit_without_chaos_is_named(pytester):
    assert "--chaos-time had no effect" in pytester.runpytest_inprocess(*OURS, "--chaos-time=1m").stdout.str()


def test_kept_failure_on_real_nodes(pytester):
    outcomes(
        pytester, "--chaos-sim", "--chaos-seed=1", "--chaos-runs=2", found="chaos_run(NarrowGate, **SHORT)"
    )
    for name in ("kept", "empty"):
        pytester.mkdir(name)
        plan = json.loads((pytester.path / "runs/latest/plan.json").read_text())
        (pytester.path / name / "plan.json").write_text(json.dumps(plan | {"world": ["latency=1"]}))
        schedule = (pytester.path / "runs/latest/schedule.jsonl").read_text()
        (pytester.path / name / "schedule.jsonl").write_text(schedule * (name == "kept"))
    found, output = outcomes(
        pytester,
        "--chaos",
        broken="assert chaos_run(NarrowGate, plan='kept').status == 'invalid'",
        fixed="chaos_run(Gate, plan='kept')",
        empty="chaos_run(Gate, plan='empty')",
    )
    assert found == {"broken": "PASSED", "fixed": "PASSED", "empty": "FAILED"}
    assert "has no operations" in output
