"""`pytest --chaos` with broken client functions and checkers."""

import pytest

from tests.harness.api.plugin.test_plugin import IDS, OURS

pytest_plugins = ["pytester"]


@pytest.mark.real
@pytest.mark.parametrize("answer", ["Verdict('mine', 'invalid', 'lost')", "None", "True"])
def test_checker_that_returns_no_verdict(pytester: pytest.Pytester, answer: str) -> None:
    pytester.path.joinpath("ids.py").write_text(IDS)
    pytester.makepyfile(
        f"""
import sys
from stormcellar.checkers.verdict import Verdict

class Mine:
    name = "mine"

    def check(self, history):
        return {answer}

def test_it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "ids.py", "{{port}}", "{{data}}/next"], nodes=1)
    both = {{"read": lambda node, key: None, "write": lambda node, key, value: None}}
    chaos_run(cluster, both, checkers=[Mine()], faults=[], time_limit_s=0.3, min_operations=10)
"""
    )
    result = pytester.runpytest_inprocess(*OURS, "--chaos")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        ["chaos_run: mine: the checker failed: it returned *", "*- chaos run: unknown -*"]
    )


@pytest.mark.real
def test_broken_client_function_fails_run(pytester: pytest.Pytester) -> None:
    pytester.path.joinpath("ids.py").write_text(IDS)
    pytester.makepyfile(
        test_it="""
import html, sys

def read(node, key):
    return {"held": None}["value"]

def test_it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "ids.py", "{port}", "{data}/next"], nodes=1)
    run = chaos_run(cluster, {"read": read, "write": lambda *words: None}, model="register", faults=[],
                    time_limit_s=0.3, min_operations=20)
    assert run.status == "failed"
    (sentence,) = run.failures
    assert sentence.endswith(" read ended in KeyError: 'value' (test_it.py, line 4)")
    assert sentence in run.text
    assert sentence[1:] in html.unescape(run.report.read_text())  # there it begins with a capital
"""
    )
    pytester.runpytest_inprocess(*OURS, "--chaos").assert_outcomes(passed=1)
