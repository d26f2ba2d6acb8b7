"""The list of the nightly runs, and what makes a night red."""

import subprocess
from pathlib import Path

import pytest

from stormcellar.harness.cli import _parser
from stormcellar.harness.commands.run import plan_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.systems.store import Store
from tests.nightly_long_run import problems
from tests.nightly_runs import RUNS, SIZES, Run, runs_of, verdicts_of
from tests.support.stores import WORKLOADS


@pytest.mark.parametrize("cluster", RUNS)
@pytest.mark.parametrize("size", SIZES)
def test_each_run_is_accepted(cluster, size):
    for run in runs_of(cluster, size):
        words = run.words(cluster, 1)
        plan = plan_of(_parser(words).parse_args(words), words)
        assert (plan.cluster, plan.time_limit_s) == (cluster, run.time_limit_s)
        catalog.assemble(plan)


def test_runs_cover_the_catalog():
    runs = [run for runs in RUNS.values() for run in runs]
    assert {run.workload for run in runs} == set(WORKLOADS)
    # The others need async operations, child processes, several programs, or a compiled server.
    of_store = set(catalog.FAULTS) - {"cancel", "worker", "program", "delay"}
    assert {fault.partition(":")[0] for run in runs for fault in run.faults.split(",")} == of_store
    assert set(RUNS) == set(catalog.places_of(Store())) - {"ssh"}
    assert all(len(set(runs)) == len(runs) for runs in RUNS.values())


@pytest.mark.parametrize(
    ("codes", "verdicts"),
    [
        ([0], ["valid"]),
        ([1, 0], ["invalid"]),
        ([255, 0], ["failed with exit code 255"]),
        ([3, 2, 0], ["vacuous", "unknown", "valid"]),
        ([3, 1, 0], ["vacuous", "invalid"]),
        ([3, 3, 3, 0], ["vacuous", "vacuous", "vacuous"]),
    ],
)
def test_only_inconclusive_run_is_lengthened(codes, verdicts):
    limits = []

    def play(words):
        limits.append(words[words.index("--time-limit") + 1])
        return codes[len(limits) - 1]

    assert verdicts_of(Run("register", "linearizable", "kill", 10), "local", 1, play) == verdicts
    assert limits == ["10", "20", "40"][: len(verdicts)]


@pytest.mark.real
@pytest.mark.parametrize(("of_search", "of_job"), [(0, 0), (1, 0), (2, 0), (3, 0), (254, 254), (255, 255)])
def test_foreign_bug_is_not_red(of_search, of_job):
    script = Path(__file__).parents[2] / ".ci/report-only"
    assert subprocess.run([script, "sh", "-c", f"exit {of_search}"], check=False).returncode == of_job


@pytest.mark.parametrize(
    ("exit_code", "peak_mb", "statuses", "is_complete", "is_red"),
    [
        (0, 120, ["valid"] * 10, True, False),
        (3, 120, ["valid"] * 9 + ["vacuous"], True, False),
        (3, 120, ["valid", "vacuous"] * 5, True, True),
        (1, 120, ["valid"] * 9 + ["invalid"], True, True),
        (2, 120, ["valid"] * 10, False, True),
        (0, 301, ["valid"] * 10, True, True),
    ],
)
def test_what_makes_the_long_run_red(exit_code, peak_mb, statuses, is_complete, is_red):
    assert bool(problems(exit_code, peak_mb, statuses, is_complete)) == is_red
