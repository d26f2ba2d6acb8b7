"""The parts of `.ci/run`: what each of them runs, and the check of their budgets."""

import json
import re
import sys
from dataclasses import replace
from itertools import pairwise

import psutil
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.ci import budget, load, parts, runner
from tests.ci.__main__ import main, parts_named
from tests.ci.parts import Part, Step
from tests.ci.settings import ROOT, Budgets, Settings, includes, read_settings
from tests.ci.turn import LONGEST_LANDING_S, git, turn_of
from tests.repo.test_tiers import run as run_pytest
from tests.repo.test_workflows import make

SETTINGS = Settings(
    Budgets(10, 10, 10),
    fixed=("a.py::test_a",),
    core_folders=("core",),
    cheap_below_s=5,
    test_slices=2,
    job_slices=({"nightly-sim": 10},),
)
DURATIONS_S = {"a.py::test_a[1]": 4, "a.py::test_a[2]": 6, "a.py::test_ab": 20}
FIXED = ["a.py::test_a[1]", "a.py::test_a[2]"]
SLOW_TESTS = """
import pytest

@pytest.mark.slow
@pytest.mark.parametrize("number", range(5))
def test_slow(number): pass

@pytest.mark.slow
@pytest.mark.timeout(60)
def test_long(): pass
"""
BUSY_CHILD = """
import subprocess, sys, pytest

@pytest.mark.real
def test_busy():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.2: pass"])

def test_failing():
    assert False

def test_not_selected(): pass
"""


@pytest.mark.parametrize(
    ("entry", "is_included"),
    [
        ("tests", True),
        ("tests/a.py", True),
        ("tests/a.py::test_ab", True),
        ("tests/a.py::test_ab[1]", True),
        ("tests/a.py::test_ab[2]", False),
        ("tests/a.py::test_a", False),
        ("tests/a", False),
    ],
)
def test_entry_includes_whole_names(entry, is_included):
    assert includes(entry, "tests/a.py::test_ab[1]") == is_included


@pytest.mark.parametrize(
    ("test", "duration_s", "group"),
    [
        ("core/a.py::test_b", 4.99, "core"),
        ("core/a.py::test_b", None, "core"),
        ("core/a.py::test_b", 5, "slices"),
        ("core/a.py::test_fixed", 1, "fixed"),
        ("cores/a.py::test_b", 1, "slices"),
        ("other/a.py::test_b", None, "slices"),
        ("core/kubernetes/a.py::test_b", 1, "kubernetes"),
        ("core/kubernetes/b.py::test_b", None, "slices"),
    ],
)
def test_each_test_has_one_group(test, duration_s, group):
    settings = replace(SETTINGS, fixed=("core/a.py::test_fixed",), kubernetes=("core/kubernetes/a.py",))
    assert settings.group_of(test, {} if duration_s is None else {test: duration_s}) == group


def test_folders_of_core_exist():
    assert [folder for folder in read_settings().core_folders if not (ROOT / folder).exists()] == []


@pytest.mark.real
def test_new_test_runs_in_core(tmp_path):
    file = tmp_path / "tests/store/test_new.py"
    file.parent.mkdir(parents=True)
    file.write_text("def test_new(): pass")

    def selects(markers):
        return "PASSED tests/store/test_new.py" in run_pytest(tmp_path, "", str(file), "-m", markers)

    assert selects(f"{parts.CORE} and unrecorded")
    assert not selects(parts.TAKE_TURNS)


def test_parts_within_budget_pass():
    assert not list(budget.budget_problems(SETTINGS, DURATIONS_S, FIXED))


@pytest.mark.parametrize(
    ("settings", "durations_s", "fixed", "problem"),
    [
        (
            SETTINGS,
            DURATIONS_S | {"a.py::test_a[3]": 1},
            [*FIXED, "a.py::test_a[3]"],
            "The fixed tests take 0:11",
        ),
        (SETTINGS, DURATIONS_S, [*FIXED, "a.py::test_a[3]"], "make durations TESTS=a.py"),
        (SETTINGS, DURATIONS_S, [], "no such slow test"),
        (SETTINGS, DURATIONS_S | {"b.py::test_b": 2}, FIXED, "Each slice of tests takes 0:11"),
        (SETTINGS, DURATIONS_S | {f"core/a.py::test_{n}": 4 for n in "abc"}, FIXED, "the core take 0:12"),
        (
            replace(SETTINGS, kubernetes=("kubernetes",)),
            {"kubernetes/a.py": 1} | DURATIONS_S,
            FIXED,
            "takes 0:01",
        ),
        (replace(SETTINGS, job_slices=({"a": 5, "b": 6},)), DURATIONS_S, FIXED, "with a, b takes 0:11"),
    ],
)
def test_new_slow_test_must_fit(settings, durations_s, fixed, problem):
    [found] = budget.budget_problems(settings, durations_s, fixed)
    assert problem in found


PAUSES_S = st.integers(0, 600) | st.integers(0, 100 * LONGEST_LANDING_S)
COMMITS_S = st.lists(st.integers(0, LONGEST_LANDING_S), min_size=1, max_size=100)


@given(st.lists(st.tuples(PAUSES_S, COMMITS_S), min_size=2, max_size=20))
def test_landings_skip_no_slice(landings):
    dates_s, turns = [0], [0]
    for pause_s, commits_s in landings:
        start_s = max(dates_s) + pause_s
        dates_s += [start_s + commit_s for commit_s in commits_s]
        turns.append(turn_of(dates_s))
    assert {later - earlier for earlier, later in pairwise(turns)} <= {0, 1}


def test_work_without_pauses_rotates():
    dates_s = range(0, 24 * 3600, 60)
    assert turn_of(dates_s) == 7


def test_quick_fix_keeps_its_turn():
    landing_s = [0, 50_000, 53_600]
    assert turn_of(landing_s) == turn_of([*landing_s, 57_200]) == 1
    assert turn_of([*landing_s, 50_001 + LONGEST_LANDING_S]) == 2


def test_wrong_date_stops_no_rotation():
    assert turn_of([0, 10**9, 60, 61 + LONGEST_LANDING_S]) == 3


@pytest.mark.real
def test_history_decides_what_landing_runs(tmp_path, monkeypatch, capsys):
    def commit(file, day):
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"2020-01-{day:02}T12:00:00Z")
        (tmp_path / file).touch()
        git("add", file)
        git("-c", "user.name=ci", "-c", "user.email=ci@example.invalid", "commit", "-m", file)
        return [part.name for part in parts_named([])]

    monkeypatch.setattr("tests.ci.turn.ROOT", tmp_path)
    git("init", "-b", "main")
    commit("a", 1)
    assert commit("b", 2) == ["basics", "fixed", "core", "kubernetes", "slice-2"]
    assert commit("c", 2)[4:] == ["slice-2"]
    assert commit("d", 20)[4:] == ["slice-3"]
    assert main(["--next-turn"]) == 0
    assert not git("status", "--porcelain")

    git("clone", "--depth=1", tmp_path.as_uri(), "shallow")
    monkeypatch.setattr("tests.ci.turn.ROOT", tmp_path / "shallow")
    assert main(["--plan", "slice-1"]) == 0
    with pytest.raises(SystemExit):
        main(["--plan"])
    assert "--unshallow" in capsys.readouterr().err


def test_all_has_every_slice():
    slices = [f"slice-{number + 1}" for number in range(read_settings().slices)]
    assert [part.name for part in parts_named(["all"])] == ["basics", "fixed", "core", "kubernetes", *slices]


def test_unknown_part_is_refused(capsys):
    with pytest.raises(SystemExit):
        main(["basics", "slice-99"])
    assert "no part 'slice-99'; allowed: basics, fixed, core, kubernetes, slice-1," in capsys.readouterr().err


@pytest.mark.real
def test_slices_have_every_nightly_job():
    jobs = make("--silent", "--eval=names: ; @echo $(NIGHTLY_JOBS)", "names").stdout.split()
    assert sorted(job for jobs_s in read_settings().job_slices for job in jobs_s) == sorted(jobs)


@pytest.mark.real
def test_run_continues_after_failure(capfd):
    def part(name, code):
        return Part(name, "", [Step(name, [sys.executable, "-c", code], {"WORD": "reached"})])

    last = part("last", "import os; print(os.environ['WORD'])")
    assert runner.run([part("first", "raise SystemExit(3)"), last]) == ["first"]
    output = capfd.readouterr().out
    assert "reached" in output
    assert "first FAILED with exit code 3" in output
    assert runner.run([last]) == []


@pytest.mark.parametrize(("failed", "exit_code"), [([], 0), (["set-up"], 1), (["set-up", "fixed"], 1)])
def test_any_failure_fails_ci(monkeypatch, capsys, failed, exit_code):
    monkeypatch.setattr(runner, "run", lambda parts: failed)
    assert main(["fixed"]) == exit_code
    assert capsys.readouterr().out.endswith(".ci/run fixed\n") == ("fixed" in failed)


@pytest.mark.real
def test_slices_run_each_test_once(tmp_path):
    (tmp_path / ".ci").mkdir()
    (tmp_path / ".ci/durations.json").write_text(
        json.dumps({"test_it.py::test_slow[0]": 9, "test_it.py::test_long": 1})
    )
    outputs = [
        run_pytest(
            tmp_path,
            SLOW_TESTS,
            *parts.SPLIT.split(),
            "-m",
            parts.TAKE_TURNS,
            "--splits=2",
            f"--group={group}",
        )
        for group in (1, 2)
    ]
    passed = [re.findall(r"^PASSED test_it.py::test_(\S+)", output, re.MULTILINE) for output in outputs]
    assert passed == [["slow[0]", "slow[1]", "slow[2]"], ["long", "slow[3]", "slow[4]"]]


@pytest.mark.real
def test_durations_include_child_processes(tmp_path):
    file = tmp_path / "durations.json"
    old_s = {f"test_it.py::test_{name}": 7 for name in ("failing", "not_selected", "removed")}
    file.write_text(json.dumps(old_s))
    run_pytest(tmp_path, BUSY_CHILD, f"--record-durations={file}", "-p", "xdist", "-n1", "-k", "not selected")
    recorded_s = json.loads(file.read_text())
    assert recorded_s.pop("test_it.py::test_busy") >= 0.09
    assert recorded_s == {"test_it.py::test_failing": 7, "test_it.py::test_not_selected": 7}


@pytest.mark.real
@pytest.mark.parametrize(("exit_codes", "runs"), [([0, 0, 0], 3), ([0, 7, 0], 2)])
def test_load_lasts_for_all_runs(monkeypatch, exit_codes, runs):
    before, busy = set(psutil.Process().children()), []

    def call(command):
        busy.append(set(psutil.Process().children()) - before)
        return exit_codes[len(busy) - 1]

    monkeypatch.setattr(load.subprocess, "call", call)
    assert load.main(["tests"]) == max(exit_codes)
    assert busy == [busy[0]] * runs
    assert busy[0]
    assert not any(process.is_running() for process in busy[0])
